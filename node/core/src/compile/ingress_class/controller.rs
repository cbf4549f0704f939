//! Applies the ConfigMap of an ingress-nginx controller to the class that names it.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::HeaderName;

use super::paths::{is_challenge, written};
use super::streams::Streams;
use crate::compile::codes;
use crate::compile::objects::store::Objects;
use crate::filter::modifiable;
use crate::object::{
    ConfigMap, ControllerSettings, Finding, GatewayParameters, IngressParameters, Meta, Object, ObjectKind, ObjectRef,
    Spec,
};
use crate::resource::Gateway;
use crate::snapshot::{Filter, PathMatch, Protocol, TlsVersion, TrafficSettings};
use crate::template::Template;

/// The most keys of one ConfigMap that are reported as unknown.
const MAX_UNKNOWN_KEYS: usize = 64;

/// What a class takes from the ConfigMaps that its parameters name.
#[derive(Debug, Default)]
pub(crate) struct Controller {
    /// The controller's ConfigMap and its settings, if it exists.
    pub(crate) config: Option<(ObjectRef, Arc<ControllerSettings>)>,
    /// Why every request to the class gets 500.
    pub(crate) closed: Option<String>,
    /// Whether `proxy-request-buffering` is off.
    pub(crate) streams_requests: bool,
    /// `no-tls-redirect-locations`: the starts of the paths that are not redirected to HTTPS.
    plain_paths: Vec<String>,
    /// The TCP and UDP ports.
    pub(crate) streams: Streams,
    /// The findings about the class and its ConfigMaps.
    pub(crate) findings: Vec<Finding>,
    traffic: TrafficSettings,
}

impl Controller {
    /// Reads the ConfigMaps of a class.
    pub(crate) fn read(objects: &Objects, class: &Meta, parameters: &IngressParameters) -> Self {
        let mut controller = Controller::default();
        controller.streams = Streams::read(objects, class, parameters, &mut controller.findings);
        let Some(name) = &parameters.config_map else {
            controller.closed = rejected_parameters(objects, class);
            return controller;
        };
        let Some(map) = objects.config_map(&name.namespace, &name.name) else {
            let why = format!("{name} is missing or too large, and it may restrict access");
            let message = format!("{why}, so all requests get 500; create it, or remove spec.ingress.configMap");
            controller.findings.push(codes::CONFIG_MAP_NOT_FOUND.at(&class.object, "spec.parameters", message));
            controller.closed = Some(why);
            return controller;
        };
        let settings = &map.settings;
        controller.findings.extend_from_slice(&settings.findings);
        if !settings.is_recognized {
            let unknown =
                |key| codes::SETTING_IGNORED.at(name, field(key), "is ignored: ingress-nginx has no such key");
            controller.findings.extend(map.data.keys().take(MAX_UNKNOWN_KEYS).map(String::as_str).map(unknown));
        }
        controller.closed = settings.unenforced.first().map(|key| format!("{key} in {name} cannot be enforced"));
        controller.streams_requests = map.data.get("proxy-request-buffering").is_some_and(|it| it.trim() == "off");
        let plain_paths = map.data.get("no-tls-redirect-locations").into_iter().flat_map(|list| list.split(','));
        controller.plain_paths = plain_paths.map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect();
        controller.traffic = settings.traffic.clone();
        controller.add_headers(objects, name, settings);
        controller.config = Some((name.clone(), Arc::clone(settings)));
        controller
    }

    /// Adds the headers from the ConfigMaps that `add-headers` and `proxy-set-headers` name.
    fn add_headers(&mut self, objects: &Objects, name: &ObjectRef, settings: &ControllerSettings) {
        if let Some(source) = &settings.add_headers {
            let (headers, _) = self.headers(objects, (name, "add-headers"), source);
            for filter in &mut self.traffic.filters {
                if let Filter::ResponseDefaults(defaults) = filter {
                    defaults.set.clone_from(&headers);
                }
            }
        }
        if let Some(source) = &settings.proxy_set_headers {
            let (mut headers, invalid) = self.headers(objects, (name, "proxy-set-headers"), source);
            // Pods may trust these headers, so a client's own must not reach them.
            headers.extend(invalid.into_iter().map(|name| (name, Template::default())));
            self.traffic.filters.push(Filter::RequestDefaults(headers));
        }
    }

    /// Returns the headers in a ConfigMap, and the names of those whose values are not supported.
    fn headers(
        &mut self,
        objects: &Objects,
        (map, key): (&ObjectRef, &str),
        source: &ObjectRef,
    ) -> (Vec<(HeaderName, Template)>, Vec<HeaderName>) {
        let (mut headers, mut invalid) = (Vec::new(), Vec::new());
        let Some(found) = objects.config_map(&source.namespace, &source.name) else {
            let message = format!("{source} is missing or too large, so none of its headers is set; create it");
            self.findings.push(codes::SETTING_INVALID.at(map, field(key), message));
            return (headers, invalid);
        };
        for (name, value) in &found.data {
            let problem = match (modifiable(name), header_value(value)) {
                (Some(name), Ok(value)) => {
                    headers.push((name, value));
                    continue;
                }
                (Some(name), Err(problem)) => {
                    invalid.push(name);
                    problem
                }
                (None, _) => "it is no header name, or one that only the gateway may set".to_owned(),
            };
            self.findings.push(codes::SETTING_INVALID.at(source, field(name), format!("is not set: {problem}")));
        }
        (headers, invalid)
    }

    /// Whether a declared path is served without a redirect to HTTPS.
    pub(crate) fn stays_plain(&self, path: &PathMatch) -> bool {
        is_challenge(path) || written(path).is_some_and(|path| self.plain_paths.iter().any(|it| path.starts_with(it)))
    }

    /// Whether Ingresses must not have this annotation.
    pub(crate) fn forbids(&self, annotation: &str) -> bool {
        self.config.as_ref().is_some_and(|(_, settings)| settings.forbidden.contains_key(annotation))
    }

    /// Whether a peer that does not know the class's [`TrafficSettings`] must not serve its Ingresses.
    pub(crate) fn needs_traffic_settings(&self) -> bool {
        // Such a peer also gives TLS hosts the default versions.
        let min_version = self.config.as_ref().and_then(|(_, settings)| settings.tls_versions.min);
        self.traffic.restricts() || min_version > Some(TlsVersion::V12)
    }

    /// Adds the settings and the TCP and UDP listeners to the class's Gateway. Its own parameters take precedence.
    pub(crate) fn configure(&self, gateway: &mut Gateway) {
        let mut traffic = TrafficSettings { ports: self.streams.port_settings(), ..self.traffic.clone() };
        if let Some((_, settings)) = &self.config {
            if let (Some(forwarding), Some(_)) = (&mut traffic.forwarding, &gateway.parameters.trusted_proxies) {
                forwarding.address_only = false;
            }
            let wrap = |parameters| GatewayParameters { parameters, ..GatewayParameters::default() };
            let own = wrap(std::mem::take(&mut gateway.parameters));
            gateway.parameters = own.over(&wrap(settings.parameters.clone())).parameters;
            let secure = gateway.listeners.iter_mut().filter(|listener| listener.protocol == Protocol::Https);
            secure.for_each(|listener| listener.versions = settings.tls_versions);
        }
        gateway.parameters.traffic = (traffic != TrafficSettings::default()).then(|| Arc::new(traffic));
        gateway.listeners.extend(self.streams.listeners());
    }
}

fn field(key: &str) -> String {
    format!("data[{key:?}]")
}

fn header_value(text: &str) -> Result<Template, String> {
    let template = Template::parse(text.trim())?;
    if template.reads_only_request() { Ok(template) } else { Err("it has an unsupported variable".to_owned()) }
}

/// Returns why a class is closed if its parameters name a ConfigMap but have no valid version.
fn rejected_parameters(objects: &Objects, class: &Meta) -> Option<String> {
    let Spec::IngressClass(spec) = &objects.get(class.object.kind, "", &class.object.name)?.spec else { return None };
    let reference = spec.parameters.as_ref()?;
    let name = ObjectRef::new(ObjectKind::GatewayParameters, reference.namespace.as_deref()?, &reference.name);
    let Spec::GatewayParameters(draft) = &objects.rejections.get(&name)?.draft.as_ref()?.spec else { return None };
    let is_lost = draft.ingress.config_map.is_some() && objects.get(name.kind, &name.namespace, &name.name).is_none();
    is_lost.then(|| format!("{name} is invalid, and the ConfigMap that it names may restrict access"))
}

/// Returns the object as a controller's ConfigMap, if it is one that restricts access.
pub(crate) fn restricting(object: &Object) -> Option<&ConfigMap> {
    match &object.spec {
        Spec::ConfigMap(map) if !map.settings.restrictions.is_empty() => Some(map),
        _ => None,
    }
}

/// Reports the restrictions in controllers' ConfigMaps that no class names, because a migration would lose them.
pub(crate) fn unnamed<'a>(objects: &Objects, controllers: impl Iterator<Item = &'a Controller>) -> Vec<Finding> {
    let named: BTreeSet<&ObjectRef> = controllers.filter_map(|it| Some(&it.config.as_ref()?.0)).collect();
    let message = "restricts all Ingresses in ingress-nginx, but has no effect in meshgate until a class names this \
                   ConfigMap in spec.ingress.configMap of its GatewayParameters";
    let mut findings = Vec::new();
    for object in objects.of(ObjectKind::ConfigMap).filter(|object| !named.contains(&object.meta.object)) {
        let keys = restricting(object).into_iter().flat_map(|map| &map.settings.restrictions);
        findings.extend(keys.map(|key| codes::CONFIG_MAP_UNNAMED.at(&object.meta.object, field(key), message)));
    }
    findings
}
