//! Writes the defaults of a class once, in the policy of its Gateway, and in a rule only what differs from them.
//!
//! The defaults depend on the class alone. A later run, which no longer sees the Ingresses that have moved, must not
//! change what their routes rely on.

use meshgate_core::intent::HttpsRedirect::{Always, Never, WithTls};
use meshgate_core::object::{ControllerSettings, ObjectKind, ObjectRef, Spec};
use meshgate_core::snapshot::{Filter, HostPattern, Inherited, Timeouts};
use serde_json::{Value, json};

use super::hosts::Class;
use super::objects::is_generated;
use super::obstacle::Obstacle;
use super::policy::{self, PolicySpec};
use super::rule::Entry;
use super::source::Source;
use crate::migrate::inventory::{name, namespace};

/// The status of a policy's redirect to HTTPS, unless it sets another.
const REDIRECT_STATUS: u16 = 308;

/// The settings in which an annotation overrides a RoutePolicy. Between two policies of a rule, it would not.
const SETTINGS: [&str; 19] = [
    "/hideErrors",
    "/successHeaders",
    "/rewrite",
    "/redirect",
    "/responseBody",
    "/maxHeadSize",
    "/requestBuffering",
    "/sessionCookie",
    "/timeouts/send",
    "/timeouts/idle",
    "/backend/loadBalancing",
    "/errorPages",
    "/retry",
    "/https/redirect",
    "/https/redirectStatusCode",
    "/rateLimitResponse/statusCode",
    "/rateLimitResponse/headers",
    "/defaultMaxBodySize",
    "/accessLog",
];

/// The RoutePolicies that cover a rule already. Their settings take precedence over the defaults of the class.
pub struct Existing<'a> {
    /// The `spec` of the class's `defaultPolicy`.
    of_class: &'a Value,
    /// The policies of the Ingress, each with its `spec`.
    of_ingress: Vec<(ObjectRef, &'a Value)>,
}

impl<'a> Existing<'a> {
    /// The policies that cover an entry.
    pub fn of(source: &'a Source<'_>, defaults: &'a Defaults, entry: &Entry) -> Self {
        let policy = |name: &String| {
            let name = ObjectRef::new(ObjectKind::RoutePolicy, &entry.ingress.namespace, name);
            let spec = &source.manifest(&name)["spec"];
            (name, spec)
        };
        Existing { of_class: &defaults.existing, of_ingress: entry.action.attached.iter().map(policy).collect() }
    }

    /// Whether one of them has the field at a JSON pointer.
    pub fn sets(&self, field: &str) -> bool {
        self.of_class.pointer(field).is_some() || self.of_ingress_with(field).is_some()
    }

    fn of_ingress_with(&self, field: &str) -> Option<&ObjectRef> {
        self.of_ingress.iter().find(|(_, spec)| spec.pointer(field).is_some()).map(|(name, _)| name)
    }

    /// Fails if a policy of the Ingress has a setting of the new policy too.
    pub fn check(&self, new: &PolicySpec) -> Result<(), Obstacle> {
        let new = Value::Object(new.clone());
        let mut fields = SETTINGS.iter().filter(|field| new.pointer(field).is_some());
        let Some((field, name)) = fields.find_map(|field| Some((field, self.of_ingress_with(field)?))) else {
            return Ok(());
        };
        let field = field.replace('/', ".");
        Err(Obstacle(format!("an annotation or the class overrides spec{field} of {name}; remove one of them")))
    }
}

/// What the policy of the Gateway gives every rule.
#[derive(Default)]
pub struct Defaults {
    /// Whether it redirects the hosts that have an HTTPS listener. `None` if it leaves that to other policies.
    redirects: Option<bool>,
    redirect_status: Option<u16>,
    body_size: Option<u64>,
    timeouts: Timeouts,
    /// The `spec` of the class's `defaultPolicy`.
    existing: Value,
}

impl Defaults {
    /// The defaults of a class, whose Gateway is in the namespace `home`. `existing` is the `spec` of its `defaultPolicy`.
    pub fn of(source: &Source<'_>, class: &Class<'_>, home: &str, existing: Value) -> Self {
        if has_routes_without_defaults(source, class, home) {
            return Defaults { existing, ..Defaults::default() };
        }
        let unset = ControllerSettings::default();
        let settings = controller_settings(source, class).unwrap_or(&unset);
        let is_free = |field: &str| existing.pointer(field).is_none();
        Defaults {
            redirects: is_free("/https/redirect").then_some(!settings.no_ssl_redirect),
            redirect_status: settings.redirect_status.filter(|_| is_free("/https/redirectStatusCode")),
            body_size: settings.defaults.filters.iter().find_map(Filter::body_limit),
            timeouts: Timeouts {
                idle: settings.defaults.timeouts.idle.filter(|_| is_free("/timeouts/idle")),
                send: settings.defaults.timeouts.send.filter(|_| is_free("/timeouts/send")),
                ..Timeouts::default()
            },
            existing,
        }
    }

    /// Adds the defaults to the policy of the Gateway.
    pub fn add_to(&self, spec: &mut PolicySpec) {
        let redirect = self.redirects.map(|redirects| if redirects { WithTls } else { Never }.name());
        policy::set(spec, ["https", "redirect"], json!(redirect));
        let status = self.redirect_status.filter(|status| *status != REDIRECT_STATUS);
        policy::set(spec, ["https", "redirectStatusCode"], json!(status));
        spec.extend(self.body_size.map(|bytes| ("defaultMaxBodySize".to_owned(), policy::size(bytes))));
        policy::set(spec, ["timeouts", "idle"], json!(self.timeouts.idle.map(policy::duration)));
        policy::set(spec, ["timeouts", "send"], json!(self.timeouts.send.map(policy::duration)));
    }

    /// Sets the timeouts of a rule that neither the Gateway nor an existing policy provides.
    pub fn add_timeouts(&self, own: Timeouts, inherited: Inherited, existing: &Existing<'_>, spec: &mut PolicySpec) {
        let is_provided = |field: &str, default: Option<_>| default.is_some() || existing.sets(field);
        let provides_send = is_provided("/timeouts/send", self.timeouts.send);
        let idle = own.idle.filter(|_| !inherited.idle_timeout || !is_provided("/timeouts/idle", self.timeouts.idle));
        // Without any `send`, `idle` applies to both directions.
        let send = own.send.filter(|send| if provides_send { !inherited.send_timeout } else { Some(*send) != idle });
        policy::set(spec, ["timeouts", "idle"], json!(idle.map(policy::duration)));
        policy::set(spec, ["timeouts", "send"], json!(send.map(policy::duration)));
    }

    /// Removes the body size of an entry if the Gateway provides it, and lifts the Gateway's if the entry has none.
    pub fn adjust_body_size(&self, source: &Source<'_>, existing: &Existing<'_>, entry: &mut Entry) {
        let Some(default) = self.body_size.filter(|_| !entry.action.redirects()) else { return };
        let is_declared =
            source.ingress(&entry.ingress).is_none_or(|it| it.options.declared.contains("proxy-body-size"));
        // A policy of the Ingress with either field would take the place of the default.
        let is_replaced =
            ["/maxBodySize", "/defaultMaxBodySize"].iter().any(|it| existing.of_ingress_with(it).is_some());
        let spec = &mut entry.action.policy;
        // An Ingress checks the size before it authenticates, and so does `maxBodySize`. The default is checked after.
        let authenticates = ["basicAuth", "externalAuth"].iter().any(|field| spec.contains_key(*field));
        match spec.get("maxBodySize") {
            Some(own) if *own == policy::size(default) && !is_declared && !is_replaced && !authenticates => {
                _ = spec.remove("maxBodySize")
            }
            None if !is_replaced => {
                let of_class = existing.of_class.get("defaultMaxBodySize");
                spec.insert("defaultMaxBodySize".to_owned(), of_class.cloned().unwrap_or(json!(0)));
            }
            _ => {}
        }
    }

    /// Sets the redirect to HTTPS of an entry on a host, unless the Gateway does just that.
    pub fn add_redirect(&self, class: &Class<'_>, host: &HostPattern, existing: &Existing<'_>, entry: &mut Entry) {
        let spec = &mut entry.action.policy;
        let is_left_to_gateway = self.redirects == Some(true) && !existing.sets("/https/redirect");
        let Some(status) = entry.to_https else {
            let is_redirected = is_left_to_gateway && class.may_have_https(host) && !entry.path.is_challenge();
            return policy::set(spec, ["https", "redirect"], json!(is_redirected.then_some(Never.name())));
        };
        let has_listener = matches!(host, HostPattern::Exact(_)) && !class.tls_hosts(host).is_empty();
        policy::set(
            spec,
            ["https", "redirect"],
            json!((!is_left_to_gateway || !has_listener).then_some(Always.name())),
        );
        let is_default =
            status == self.redirect_status.unwrap_or(REDIRECT_STATUS) && !existing.sets("/https/redirectStatusCode");
        policy::set(spec, ["https", "redirectStatusCode"], json!((!is_default).then_some(status)));
    }
}

/// What the ConfigMap of a class says, if it has one.
fn controller_settings<'s>(source: &'s Source<'_>, class: &Class<'_>) -> Option<&'s ControllerSettings> {
    let Spec::GatewayParameters(parameters) = &source.objects.get(class.parameters.as_ref()?)?.spec else {
        return None;
    };
    let Spec::ConfigMap(map) = &source.objects.get(parameters.ingress.config_map.as_ref()?)?.spec else { return None };
    Some(&map.settings)
}

/// Whether the policy of the class's Gateway exists already, and has no defaults. Defaults would then change the routes
/// that are attached to that Gateway.
fn has_routes_without_defaults(source: &Source<'_>, class: &Class<'_>, home: &str) -> bool {
    let gateway = format!("{}-gateway", class.name);
    let mut earlier = source.inventory.all("RoutePolicy").filter(|it| is_generated(it) && namespace(it) == home);
    let has_defaults = |spec: &Value| {
        ["/https/redirect", "/defaultMaxBodySize", "/timeouts"].iter().any(|it| spec.pointer(it).is_some())
    };
    earlier.any(|policy| name(policy) == gateway && !has_defaults(&policy["spec"]))
}
