//! Converts what a class's GatewayParameters and ConfigMap impose on all of its hosts.

use meshgate_api::translation::code;
use meshgate_core::compile::GATEWAY_CONTROLLER;
use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, ObjectKind, ObjectRef, Spec};
use meshgate_core::resource::Gateway;
use meshgate_core::snapshot::{
    Blocklist, Compression, Filter, Forwarding, Parameters, Protocol, ResponseDefaults, TlsVersion, TrafficSettings,
    ValuePatterns,
};
use meshgate_core::template::Template;
use serde_json::{Map, Value, json};

use super::defaults::Defaults;
use super::headers::PolicyHeaders;
use super::hosts::Class;
use super::obstacle::{Caveats, Obstacle, unsupported_if};
use super::policy::{self, PolicySpec, compact, duration};
use super::source::Source;
use crate::diff;
use crate::migrate::inventory::name;

/// The GatewayClass that meshgate installs.
pub const DEFAULT_GATEWAY_CLASS: &str = "meshgate";

/// The fields of a class's Service that a second Service must not have too.
const UNIQUE_SERVICE_FIELDS: [&str; 3] = ["name", "loadBalancerIP", "keepWithoutIngresses"];

/// The settings of the Gateway that replaces a class.
#[derive(Default)]
pub struct ClassSettings {
    /// The namespace of the Gateway. It is that of the class's parameters, where their `defaultPolicy` is.
    pub namespace: String,
    /// `gatewayClassName`.
    pub gateway_class: String,
    /// The `spec` of its GatewayParameters.
    pub parameters: Map<String, Value>,
    /// The RoutePolicy for all of its listeners.
    pub policy: PolicySpec,
    /// The part of that policy that rules may override.
    pub defaults: Defaults,
    /// `tls.options` of its HTTPS listeners.
    pub tls_options: Map<String, Value>,
    /// Whether the class replaces ingress-nginx.
    pub replaces_nginx: bool,
    /// Whether its Ingresses see only the client's address in `X-Forwarded-For`.
    hides_chain: bool,
    /// Whether a client over `limit-connections` gets another status than 503.
    pub has_concurrency_status: bool,
    /// `limit-req-status-code`.
    pub rate_limit_status: Option<u16>,
    /// How all hosts differ.
    pub caveats: Caveats,
}

impl ClassSettings {
    /// Converts the settings. `home` is meshgate's namespace.
    pub fn of(source: &Source<'_>, class: &Class<'_>, home: &str) -> Result<Self, Obstacle> {
        check_complete(source, class)?;
        let gateway = class.gateway.ok_or_else(|| Obstacle("it is not served; see `meshctl analyze`".to_owned()))?;
        let mut classes = source.inventory.all("GatewayClass");
        let gateway_class = classes.find(|it| it["spec"]["controllerName"] == GATEWAY_CONTROLLER).map(name);
        let declared = class.parameters.as_ref().and_then(|it| source.manifest(it)["spec"].as_object());
        let is_offloaded = declared.and_then(|spec| spec.get("ingress")).is_some_and(|it| it["tlsOffloaded"] == true);
        unsupported_if(is_offloaded, "TLS that ends at the load balancer")?;
        let mut settings = ClassSettings {
            namespace: class.parameters.as_ref().map_or(home, |it| &it.namespace).to_owned(),
            gateway_class: gateway_class.unwrap_or(DEFAULT_GATEWAY_CLASS).to_owned(),
            parameters: for_gateway(declared.cloned().unwrap_or_default()),
            ..ClassSettings::default()
        };
        settings.add_parameters(&gateway.parameters)?;
        settings.add_tls_versions(gateway);
        let mut existing = Value::Null;
        if let Some(default) = declared.and_then(|spec| spec.get("defaultPolicy")?["name"].as_str()) {
            policy::check_limits_per_route(source, &settings.namespace, default, &mut settings.caveats);
            let name = ObjectRef::new(ObjectKind::RoutePolicy, &settings.namespace, default);
            existing = source.manifest(&name)["spec"].clone();
        }
        settings.defaults = Defaults::of(source, class, &settings.namespace, existing);
        settings.defaults.add_to(&mut settings.policy);
        settings.replaces_nginx = gateway.options.replaces_nginx;
        if settings.replaces_nginx {
            settings.policy.insert("requestBuffering".to_owned(), json!(true));
            settings.policy.insert("refuseTrace".to_owned(), json!(true));
        }
        settings.policy.extend(request_headers(&gateway.parameters)?.map(|it| ("requestHeaders".to_owned(), it)));
        settings.check_chain(&settings.policy)?;
        Ok(settings)
    }

    /// Fails if a policy reads `X-Forwarded-For` before it is shortened. A client can choose its first entries.
    pub fn check_chain(&self, policy: &PolicySpec) -> Result<(), Obstacle> {
        let hash_key = policy.get("backend").map(|it| &it["loadBalancing"]["hashKey"]["name"]);
        let is_read = || {
            hash_key.is_some_and(|name| name == diff::CLIENT_ONLY.0)
                || json!(policy).to_string().to_ascii_lowercase().contains("x_forwarded_for")
        };
        if self.hides_chain && is_read() {
            let problem = "on a route, a variable for X-Forwarded-For also has the addresses that the client has sent; \
                           use $remote_addr in its place";
            return Err(Obstacle(problem.to_owned()));
        }
        Ok(())
    }

    /// Adds the parameters that only the ConfigMap has.
    fn add_parameters(&mut self, parameters: &Parameters) -> Result<(), Obstacle> {
        let Parameters {
            trusted_proxies,
            header_timeout,
            idle_timeout,
            access_log,
            proxy_protocol,
            traffic,
            // No key of the ConfigMap sets these.
            http3: _,
            allow_hidden_dot_segments: _,
            preserve_header_case: _,
            forward_client_certificate: _,
            tracing: _,
        } = parameters;
        let proxy_protocol = proxy_protocol.as_ref().filter(|it| !it.from.is_empty()).map(
            |it| json!({"mode": if it.optional { "Optional" } else { "Required" }, "from": policy::ranges(&it.from)}),
        );
        let fields = [
            ("trustedProxies", trusted_proxies.as_deref().map(policy::ranges)),
            ("accessLog", access_log.map(Value::from)),
            ("proxyProtocol", proxy_protocol),
        ];
        for (field, value) in fields.into_iter().filter_map(|(field, value)| Some((field, value?))) {
            self.parameters.entry(field).or_insert(value);
        }
        if header_timeout.is_some() || idle_timeout.is_some() {
            let timeouts = json!({"requestHeaders": header_timeout.map(duration), "idle": idle_timeout.map(duration)});
            self.parameters.insert("timeouts".to_owned(), compact(timeouts));
        }
        traffic.iter().try_for_each(|traffic| self.add_traffic(traffic))
    }

    fn add_traffic(&mut self, traffic: &TrafficSettings) -> Result<(), Obstacle> {
        let TrafficSettings {
            filters,
            forwarding,
            keep_underscores,
            head_size,
            client_body_timeout,
            concurrency_limit_status,
            rate_limit_status,
            // These concern what only Ingresses and mapped ports have.
            omit_request_id: _,
            ports: _,
        } = traffic;
        self.has_concurrency_status = concurrency_limit_status.is_some();
        self.rate_limit_status = *rate_limit_status;
        let Forwarding { client_header, address_only, hide_chain } = forwarding.clone().unwrap_or_default();
        self.hides_chain = hide_chain;
        unsupported_if(client_header.is_some(), "forwarded-for-header")?;
        unsupported_if(address_only, "a proxy that is trusted only with the client's address")?;
        self.policy.extend((*head_size > 0).then(|| ("maxHeadSize".to_owned(), policy::size(*head_size as u64))));
        let caveats = [
            (*keep_underscores, "enable-underscores-in-headers is lost: set underscoresInHeaders in a RoutePolicy"),
            (client_body_timeout.is_some(), "client-body-timeout is lost: the peers' timeout applies"),
        ];
        self.caveats.extend(caveats.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()));
        filters.iter().try_for_each(|filter| match filter {
            Filter::Block(blocklist) => self.add_blocklist(blocklist),
            Filter::Compress(compression) => self.add_compression(compression),
            Filter::ResponseDefaults(defaults) => self.add_response_headers(defaults),
            Filter::RequestDefaults(_) => Ok(()),
            _ => Err(Obstacle::no_equivalent("a filter that no key of the ConfigMap has")),
        })
    }

    fn add_blocklist(&mut self, blocklist: &Blocklist) -> Result<(), Obstacle> {
        let Blocklist { clients, user_agents, referers } = blocklist;
        let none = ValuePatterns::default();
        unsupported_if(*user_agents != none || *referers != none, "block-user-agents and block-referers")?;
        if !clients.is_empty() {
            self.policy.insert("addresses".to_owned(), json!({"deny": policy::ranges(clients)}));
        }
        Ok(())
    }

    fn add_compression(&mut self, compression: &Compression) -> Result<(), Obstacle> {
        let Some(first) = compression.codings.first() else { return Ok(()) };
        if compression.codings.iter().any(|it| it.types != first.types || it.min_length != first.min_length) {
            self.caveats.insert(format!("all codings use the types and minimum length of {}", first.coding.name()));
        }
        let codings = Vec::from_iter(compression.codings.iter().map(|it| it.coding.name()));
        let compression = json!({"codings": codings, "minSize": policy::size(first.min_length), "types": first.types});
        self.policy.insert("compression".to_owned(), compression);
        Ok(())
    }

    fn add_response_headers(&mut self, defaults: &ResponseDefaults) -> Result<(), Obstacle> {
        let ResponseDefaults { hide, hsts, set } = defaults;
        let mut changes = PolicyHeaders::default();
        hide.iter().try_for_each(|name| changes.set(name.as_str(), &Template::default()))?;
        set.iter().try_for_each(|(name, value)| changes.set(name.as_str(), value))?;
        self.policy.extend(changes.manifest().map(|headers| ("responseHeaders".to_owned(), headers)));
        let hsts = hsts.as_ref().and_then(|value| value.to_str().ok());
        policy::set(&mut self.policy, ["https", "strictTransportSecurity"], json!(hsts));
        Ok(())
    }

    fn add_tls_versions(&mut self, gateway: &Gateway) {
        let Some(https) = gateway.listeners.iter().find(|listener| listener.protocol == Protocol::Https) else {
            return;
        };
        if https.versions.min == Some(TlsVersion::V13) {
            self.tls_options.insert("meshgate.dev/min-tls-version".to_owned(), json!("1.3"));
        }
        if https.versions.max == Some(TlsVersion::V12) {
            self.tls_options.insert("meshgate.dev/max-tls-version".to_owned(), json!("1.2"));
        }
    }
}

/// Fails if an object that may restrict the class's hosts was not read.
fn check_complete(source: &Source<'_>, class: &Class<'_>) -> Result<(), Obstacle> {
    let restricting = ["Ingress", "RoutePolicy", "AuthorizationPolicy"];
    if let Some(kind) = restricting.iter().find(|it| source.inventory.hidden_kinds.contains(*it)) {
        return Err(Obstacle(format!("you may not list every {kind}, and any of them may restrict this host")));
    }
    if let Some(finding) = source.inventory.findings.iter().find(|finding| may_hide_restriction(finding)) {
        let Finding { origin, message, .. } = finding;
        return Err(Obstacle(format!("{origin} was not read in full, and it may restrict this host: {message}")));
    }
    let Some(name) = &class.parameters else { return Ok(()) };
    let unread = |name| Obstacle(format!("{name} is invalid or was not read, and it may restrict access"));
    let Some(Spec::GatewayParameters(parameters)) = source.objects.get(name).map(|object| &object.spec) else {
        return Err(unread(name.clone()));
    };
    if parameters.is_placeholder {
        return Err(unread(name.clone()));
    }
    let Some(map) = &parameters.ingress.config_map else { return Ok(()) };
    let named = source.objects.get(map).into_iter().flat_map(|object| object.refers_to());
    let mut maps = named.filter(|it| it.kind == ObjectKind::ConfigMap).chain([map.clone()]);
    let is_unread = |it: &_| source.manifest(it).is_null() && source.inventory.is_unseen(it);
    maps.find(is_unread).map_or(Ok(()), |map| Err(unread(map)))
}

/// Whether a finding is about a document that was left out, and that may concern any host.
fn may_hide_restriction(finding: &Finding) -> bool {
    const SHARED: [ObjectKind; 5] = [
        ObjectKind::RoutePolicy,
        ObjectKind::AuthorizationPolicy,
        ObjectKind::IngressClass,
        ObjectKind::GatewayParameters,
        ObjectKind::ConfigMap,
    ];
    match &finding.object {
        Some(object) => finding.code == code::DUPLICATE && SHARED.contains(&object.kind),
        None => finding.severity == Severity::Error,
    }
}

/// Removes the parameters that only a class can have, or that claim the address or DNS name of its Service.
fn for_gateway(mut spec: Map<String, Value>) -> Map<String, Value> {
    spec.remove("ingress");
    spec.remove("externalBackends");
    // It has no effect on Ingresses, and would keep the regex for a canary's cookie from matching.
    spec.remove("headerRegexMatch");
    if let Some(service) = spec.get_mut("service").and_then(Value::as_object_mut) {
        service.retain(|field, _| !UNIQUE_SERVICE_FIELDS.contains(&field.as_str()));
        if let Some(annotations) = service.get_mut("annotations").and_then(Value::as_object_mut) {
            annotations.retain(|key, _| !key.starts_with("external-dns."));
        }
    }
    spec.retain(|_, value| !value.is_null() && *value != json!({}));
    spec
}

/// The headers that every Ingress sets, which pods may trust, and those of `proxy-set-headers`.
fn request_headers(parameters: &Parameters) -> Result<Option<Value>, Obstacle> {
    let mut headers = PolicyHeaders::default();
    let forwarding = parameters.traffic.as_ref().and_then(|traffic| traffic.forwarding.as_ref());
    let client_only = forwarding.is_some_and(|it| it.hide_chain).then_some(diff::CLIENT_ONLY);
    for (name, value) in diff::INGRESS_HEADERS.into_iter().chain(client_only) {
        let value = Template::parse(if value == diff::REMOVED { "" } else { value }).map_err(Obstacle)?;
        headers.set(name, &value)?;
    }
    for filter in parameters.traffic.iter().flat_map(|traffic| &traffic.filters) {
        let Filter::RequestDefaults(defaults) = filter else { continue };
        defaults.iter().try_for_each(|(name, value)| headers.set(name.as_str(), value))?;
    }
    Ok(headers.manifest())
}
