//! Gives an Ingress the defaults from its class's ConfigMap, for the annotations that it does not have itself.

use std::borrow::Cow;

use crate::compile::codes;
use crate::compile::ingress_class::controller::Controller;
use crate::intent::{HttpsRedirect, IngressOptions, UpstreamOptions};
use crate::object::{ControllerSettings, Finding, Ingress, Meta};
use crate::resource::Resource;
use crate::snapshot::{Filter, Inherited, feature};

/// Returns the Ingress as it is served, and the findings that say why it is not.
pub(crate) fn with_defaults<'a>(
    controller: &Controller,
    meta: &Meta,
    ingress: &'a Ingress,
) -> (Cow<'a, Ingress>, Vec<Finding>) {
    let (mut served, mut findings) = (Cow::Borrowed(ingress), Vec::new());
    if let Some(why) = &controller.closed {
        findings.push(codes::CLASS_CLOSED.at(&meta.object, "", format!("{why}: the Ingress responds with 500")));
    }
    if let Some((name, settings)) = &controller.config {
        for (annotation, key) in settings.forbidden.iter().filter(|(name, _)| ingress.options.declared.contains(*name))
        {
            let field = format!("metadata.annotations[\"nginx.ingress.kubernetes.io/{annotation}\"]");
            let message = format!("is forbidden by {key} in {name}: the Ingress responds with 500");
            findings.push(codes::CLASS_CLOSED.at(&meta.object, field, message));
        }
        inherit(&mut served.to_mut().options, settings);
        if served.options.broken && !ingress.options.broken {
            let message = format!("global-auth-url in {name} cannot be enforced: the Ingress responds with 500");
            findings.push(codes::CLASS_CLOSED.at(&meta.object, "", message));
        }
    }
    if !findings.is_empty() {
        served.to_mut().options.broken = true;
    }
    (served, findings)
}

/// The settings of an Ingress's rules that come from the options `served`, and not from its `own`.
pub(super) fn inherited(own: &IngressOptions, served: &IngressOptions) -> Inherited {
    let timeouts = super::upstream::timeouts(served.timeouts);
    Inherited {
        idle_timeout: own.timeouts.idle.is_none() && timeouts.idle.is_some(),
        send_timeout: own.timeouts.send.is_none() && timeouts.send.is_some(),
        balancing: own.upstream.balancing.is_none() && served.upstream.balancing.is_some(),
    }
}

fn inherit(options: &mut IngressOptions, settings: &ControllerSettings) {
    let (defaults, declared) = (&settings.defaults, options.declared.clone());
    let lacks = |name: &str| !declared.contains(name);
    options.https = https(options, settings);
    options.location_snippet.extend_from_slice(&defaults.location_snippet);
    settings.global_auth.apply(options);
    options.access.variables.extend_from_slice(&defaults.access.variables);
    if lacks("proxy-body-size") {
        options.access.has_invalid_body_size = false;
        options.filters.extend(defaults.filters.iter().filter(|filter| matches!(filter, Filter::BodySize(_))).cloned());
    }
    options.timeouts.idle = options.timeouts.idle.or(defaults.timeouts.idle);
    options.timeouts.send = options.timeouts.send.or(defaults.timeouts.send);
    upstream(&mut options.upstream, settings, lacks);
    let lacks_allow = lacks("allowlist-source-range") && lacks("whitelist-source-range");
    source_ranges(&mut options.filters, &defaults.filters, lacks_allow, lacks("denylist-source-range"));
}

/// Inherits error pages, load balancing, retries and response rewriting.
fn upstream(own: &mut UpstreamOptions, settings: &ControllerSettings, lacks: impl Fn(&str) -> bool) {
    let defaults = &settings.defaults.upstream;
    own.class_error_codes = defaults.error_codes.clone().unwrap_or_default();
    own.intercept_errors = own.intercept_errors.or(defaults.intercept_errors);
    own.balancing = own.balancing.take().or_else(|| defaults.balancing.clone());
    own.next_upstream = own.next_upstream.take().or_else(|| defaults.next_upstream.clone());
    own.next_upstream_tries = own.next_upstream_tries.or(defaults.next_upstream_tries);
    own.next_upstream_timeout = own.next_upstream_timeout.or(defaults.next_upstream_timeout);
    if settings.retry_non_idempotent {
        own.next_upstream.get_or_insert_default().non_idempotent = true;
    }
    // The value `off` leaves no trace in the options.
    if lacks("proxy-redirect-from") && lacks("proxy-redirect-to") {
        own.response.redirect.clone_from(&defaults.response.redirect);
    }
    if lacks("proxy-cookie-domain") {
        own.response.cookie_domain.clone_from(&defaults.response.cookie_domain);
    }
    if lacks("proxy-cookie-path") {
        own.response.cookie_path.clone_from(&defaults.response.cookie_path);
    }
}

/// Inherits the allowlist and the denylist, each on its own.
fn source_ranges(filters: &mut Vec<Filter>, defaults: &[Filter], lacks_allow: bool, lacks_deny: bool) {
    let Some(Filter::Clients(default)) = defaults.iter().find(|filter| matches!(filter, Filter::Clients(_))) else {
        return;
    };
    let Some(Filter::Clients(own)) = filters.iter_mut().find(|filter| matches!(filter, Filter::Clients(_))) else {
        return filters.push(Filter::Clients(default.clone()));
    };
    if lacks_allow {
        own.allow.clone_from(&default.allow);
    }
    if lacks_deny {
        own.deny.clone_from(&default.deny);
    }
}

/// As in ingress-nginx, `force-ssl-redirect` is inherited on its own, and overrides an Ingress's `ssl-redirect`.
fn https(options: &IngressOptions, settings: &ControllerSettings) -> HttpsRedirect {
    let has = |name: &str| options.declared.contains(name);
    match options.https {
        own if has("meshgate.dev/ssl-redirect") && own == HttpsRedirect::Never => own,
        _ if !has("force-ssl-redirect") && settings.defaults.https == HttpsRedirect::Always => HttpsRedirect::Always,
        HttpsRedirect::WithTls
            if settings.no_ssl_redirect && !has("ssl-redirect") && !has("meshgate.dev/ssl-redirect") =>
        {
            HttpsRedirect::Never
        }
        own => own,
    }
}

/// Applies the settings that concern the compiled route of an Ingress, or of the class's default backend.
pub(crate) fn finish(controller: &Controller, resource: Option<&mut Resource>) {
    let Some(Resource::Route(route)) = resource else { return };
    route.rules.iter_mut().for_each(|rule| rule.broken |= controller.closed.is_some());
    route.needs.extend(controller.needs_traffic_settings().then_some(feature::TRAFFIC_SETTINGS));
    let Some(status) = controller.config.as_ref().and_then(|(_, settings)| settings.redirect_status) else { return };
    for rule in &mut route.rules {
        for filter in &mut rule.filters {
            // The redirects to HTTPS, and between a host and its `www.` form.
            if let Filter::Redirect(to) = filter
                && (to.unless_tls || rule.backends.is_empty() && to.hostname.is_some() && to.status == 308)
            {
                to.status = status;
            }
        }
    }
}
