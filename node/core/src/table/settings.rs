//! The list of RoutePolicy settings, and their merge, which records where each value comes from.

use std::borrow::Cow;
use std::time::Duration;

use http::{HeaderName, HeaderValue};

use super::action::DeclaredSettings;
use super::setting_text::{balancing, duration, header_value, health_check, list, size};
use crate::intent::HttpsRedirect;
use crate::resource::PolicySettings;
use crate::snapshot::{
    AppProtocol, Balancing, BodyChanges, Coding, CookieAttributes, Filter, HeaderTemplate, HealthCheck, HiddenErrors,
    Inherited, Key, Retry, RetrySettings, Standby, Timeouts, UrlChange,
};

/// The default of `retry.attempts`, as for an HTTPRoute.
const DEFAULT_ATTEMPTS: u32 = 1;

/// Declares [`MergedSettings`]. A row is `"name" => field: Type = a policy's value, a function that displays it;`.
macro_rules! settings {
    (|$settings:ident| $($name:literal => $field:ident: $type:ty = $value:expr, $show:expr;)*) => {
        /// The settings that the policies of a rule add up to. `None` leaves a setting to its default.
        #[derive(Clone, Debug, Default)]
        pub struct MergedSettings {
            $(#[doc = concat!("`", $name, "`.")] pub $field: Option<$type>,)*
            /// `responseHeaders`: the headers that are set, or removed (`None`).
            pub response_headers: Vec<(HeaderName, Option<HeaderValue>)>,
            /// `requestHeaders`.
            pub(super) request_headers: Vec<HeaderTemplate>,
            /// The `responseHeaders` that have a template.
            pub(super) response_templates: Vec<HeaderTemplate>,
            /// Who set which setting, from the lowest to the highest precedence. `None` is the rule itself.
            origins: Vec<(Cow<'static, str>, Option<Key>)>,
        }

        impl MergedSettings {
            fn override_fields(&mut self, policy: Option<&Key>, $settings: &PolicySettings) {
                $(if $value.is_some() {
                    self.$field.clone_from(&$value);
                    self.record($name.into(), policy);
                })*
            }

            /// The name and the text of each field that is set.
            fn shown_fields(&self) -> impl Iterator<Item = (String, String)> {
                [$(self.$field.clone().map($show).map(|text| ($name.to_owned(), text))),*].into_iter().flatten()
            }
        }
    };
}

settings! {
    |settings|
    "requestBuffering" => request_buffering: bool = settings.request_buffering, plain;
    "sessionCookie" => session_cookie: CookieAttributes = settings.session_cookie, plain;
    "rewrite" => rewrite: UrlChange = settings.rewrite, plain;
    "redirect" => redirect: UrlChange = settings.redirect, plain;
    "successHeaders" => success_headers: Vec<HeaderTemplate> = settings.success_headers, header_names;
    "responseBody" => response_body: BodyChanges = settings.response_body, plain;
    "hideErrors" => hidden_errors: HiddenErrors = settings.hidden_errors, |errors| list(errors.codes);
    "maxHeadSize" => max_head_size: u64 = settings.max_head_size, size;
    "refuseTrace" => refuses_trace: bool = settings.refuses_trace, plain;
    "underscoresInHeaders" => keeps_underscores: bool = settings.keeps_underscores, plain;
    "corsHandling" => has_nginx_cors: bool = settings.has_nginx_cors, cors_handling;
    "https.redirect" => https_redirect: HttpsRedirect = settings.https_redirect, https_redirect;
    "https.redirectStatusCode" => https_redirect_status: u16 = settings.https_redirect_status, plain;
    "https.strictTransportSecurity" => hsts: String = settings.hsts, plain;
    "defaultMaxBodySize" => default_body_size: u64 = settings.default_body_size, size;
    "rateLimitResponse.statusCode" => rate_limit_status: u16 = settings.rate_limit_status, plain;
    "rateLimitResponse.headers" => has_rate_limit_headers: bool = settings.has_rate_limit_headers, plain;
    "accessLog" => is_logged: bool = settings.is_logged, plain;
    "backend.protocol" => backend_protocol: AppProtocol = settings.backend_protocol, protocol;
    "backend.unverifiedTLS" => uses_unverified_tls: bool = settings.uses_unverified_tls, plain;
    "backend.standby" => standby: Vec<Standby> = settings.standby, list;
    "timeouts.request" => request_timeout: Duration = settings.timeouts.request, duration;
    "timeouts.backendRequest" => backend_request_timeout: Duration = settings.timeouts.backend_request, duration;
    "timeouts.idle" => idle_timeout: Duration = settings.timeouts.idle, duration;
    "timeouts.send" => send_timeout: Duration = settings.timeouts.send, duration;
    "retry.attempts" => retry_attempts: u32 = settings.retry.attempts, plain;
    "retry.codes" => retry_codes: Vec<u16> = settings.retry.codes, list;
    "retry.backoff" => retry_backoff: Duration = settings.retry.backoff, duration;
    "compression.enabled" => compression_enabled: bool = settings.compression.enabled, plain;
    "compression.codings" => compression_codings: Vec<Coding> = settings.compression.codings, codings;
    "compression.minSize" => compression_min_size: u64 = settings.compression.min_size, size;
    "compression.types" => compression_types: Vec<String> = settings.compression.types, list;
    "backend.loadBalancing" => balancing: Balancing = settings.backend.balancing, balancing;
    "backend.slowStart" => slow_start: Duration = settings.backend.slow_start, duration;
    "backend.healthCheck" => health_check: Option<HealthCheck> = settings.backend.health_check, health_check;
    "backend.ejection.consecutiveFailures" => eject_after: u32 = settings.backend.eject_after, plain;
    "backend.ejection.duration" => eject_for: Duration = settings.backend.eject_for, duration;
    "backend.ejection.maxPercent" => max_ejected_percent: u32 = settings.backend.max_ejected_percent, plain;
    "backend.maxRequestsPerEndpoint" => max_requests_per_endpoint: u32 = settings.backend.max_requests_per_endpoint, plain;
}

/// The value that a setting has for a rule.
#[derive(Clone, Debug, PartialEq)]
pub struct SettingLine {
    /// Its field in a RoutePolicy, such as `timeouts.request`.
    pub name: String,
    /// Its value.
    pub value: String,
    /// The policy or route that it comes from.
    pub source: Key,
    /// The policies whose value it overrides, the most specific first.
    pub overrides: Vec<Key>,
}

/// The settings of one policy.
pub(super) struct SettingsLayer<'a> {
    pub(super) policy: &'a Key,
    pub(super) settings: &'a PolicySettings,
    /// The policy's `maxBodySize`.
    pub(super) body_limit: Option<u64>,
    /// Whether some requests are exempt from the policy's restrictions.
    pub(super) has_exemptions: bool,
}

impl MergedSettings {
    /// Merges policies, given from the lowest to the highest precedence.
    pub(super) fn of<'a>(layers: impl Iterator<Item = SettingsLayer<'a>>) -> Self {
        let mut merged = MergedSettings::default();
        for SettingsLayer { policy, settings, body_limit, has_exemptions } in layers {
            if merged.is_logged == Some(true) && settings.is_logged.is_some() {
                // A route's owner must not take it out of a log that the Gateway's operator requires.
                merged.override_fields(Some(policy), &PolicySettings { is_logged: None, ..settings.clone() });
            } else {
                merged.override_fields(Some(policy), settings);
            }
            match body_limit {
                Some(_) if !has_exemptions => merged.default_body_size = None,
                // An exemption must not leave requests without any limit, where they had a default.
                Some(limit) if settings.default_body_size.is_none() => {
                    merged.default_body_size = merged.default_body_size.filter(|bytes| *bytes > 0).and(Some(limit));
                }
                _ => {}
            }
            for (name, value) in &settings.response_headers {
                merged.claim_response_header(name.as_str(), policy);
                merged.response_headers.push((name.clone(), value.clone()));
            }
            for header in &settings.response_templates {
                merged.claim_response_header(&header.name, policy);
                merged.response_templates.push(header.clone());
            }
            for header in &settings.request_headers {
                merged.request_headers.retain(|known| known.name != header.name);
                merged.request_headers.push(header.clone());
                merged.record(request_header(&header.name).into(), Some(policy));
            }
        }
        if merged.compression_enabled == Some(false) {
            merged.compression_codings = None;
            merged.compression_min_size = None;
            merged.compression_types = None;
        }
        merged
    }

    /// Adds what a rule sets itself, which takes precedence unless the rule has only `inherited` it. Its `retry` replaces
    /// that of the policies as a whole.
    pub(super) fn with_rule(&self, rule: &DeclaredSettings, filters: &[Filter], inherited: Inherited) -> Cow<'_, Self> {
        let mut merged = Cow::Borrowed(self);
        let mut own = PolicySettings { timeouts: rule.timeouts, ..PolicySettings::default() };
        own.timeouts.idle.take_if(|_| inherited.idle_timeout && self.idle_timeout.is_some());
        own.timeouts.send.take_if(|_| inherited.send_timeout && self.send_timeout.is_some());
        own.backend.balancing = filters.iter().find_map(|filter| match filter {
            Filter::Balancing(how) => Some(how.clone()),
            _ => None,
        });
        if let Some(Retry { attempts, codes, backoff }) = rule.retry.clone() {
            merged.to_mut().retry_backoff = None;
            own.retry = RetrySettings { attempts: Some(attempts), codes: Some(codes), backoff };
        }
        if own != PolicySettings::default() {
            merged.to_mut().override_fields(None, &own);
        }
        merged
    }

    /// Removes what less specific policies say about a response header.
    fn claim_response_header(&mut self, name: &str, policy: &Key) {
        self.response_headers.retain(|(known, _)| known != name);
        self.response_templates.retain(|known| known.name != name);
        self.record(response_header(name).into(), Some(policy));
    }

    fn record(&mut self, name: Cow<'static, str>, policy: Option<&Key>) {
        let origin = (name, policy.cloned());
        self.origins.retain(|known| *known != origin);
        self.origins.push(origin);
    }

    /// The policy whose value a setting has.
    pub(super) fn source(&self, setting: &str) -> Option<&Key> {
        self.origins.iter().rev().find(|(name, _)| name == setting)?.1.as_ref()
    }

    /// The name of each setting, once for each policy that sets it.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.origins.iter().map(|(name, _)| &**name)
    }

    /// The settings that have a value, sorted by name, for a rule of `route`.
    pub(super) fn lines(&self, route: &Key) -> Vec<SettingLine> {
        let headers = self.response_headers.iter();
        let headers = headers.map(|(name, value)| (response_header(name.as_str()), header_value(value.as_ref())));
        // A request header may be a credential for the backend.
        let effect = |it: &HeaderTemplate| if it.template.is_empty() { "removed" } else { "set" }.to_owned();
        let headers = headers
            .chain(self.response_templates.iter().map(|it| (response_header(&it.name), it.template.clone())))
            .chain(self.request_headers.iter().map(|it| (request_header(&it.name), effect(it))));
        let mut lines = Vec::new();
        for (name, value) in self.shown_fields().chain(headers) {
            let origins = self.origins.iter().rev().filter(|(setting, _)| *setting == name);
            let mut origins = origins.map(|(_, policy)| policy.as_ref().unwrap_or(route).clone());
            let Some(source) = origins.next() else { continue };
            let overrides = origins.collect();
            lines.push(SettingLine { name, value, source, overrides });
        }
        lines.sort_by(|a, b| a.name.cmp(&b.name));
        lines
    }

    pub(super) fn timeouts(&self) -> Timeouts {
        Timeouts {
            request: self.request_timeout,
            backend_request: self.backend_request_timeout,
            idle: self.idle_timeout,
            send: self.send_timeout,
        }
    }

    pub(super) fn retry(&self) -> Option<Retry> {
        let is_set = self.retry_attempts.is_some() || self.retry_codes.is_some() || self.retry_backoff.is_some();
        is_set.then(|| Retry {
            attempts: self.retry_attempts.unwrap_or(DEFAULT_ATTEMPTS),
            codes: self.retry_codes.clone().unwrap_or_default(),
            backoff: self.retry_backoff,
        })
    }
}

fn response_header(name: &str) -> String {
    format!("responseHeaders[{name}]")
}

fn request_header(name: &str) -> String {
    format!("requestHeaders[{name}]")
}

fn header_names(headers: Vec<HeaderTemplate>) -> String {
    list(headers.iter().map(|header| &header.name))
}

fn cors_handling(is_nginx: bool) -> String {
    if is_nginx { "IngressNginx" } else { "Standard" }.to_owned()
}

fn https_redirect(when: HttpsRedirect) -> String {
    when.name().to_owned()
}

fn protocol(protocol: AppProtocol) -> String {
    if protocol == AppProtocol::H2c { "HTTP2" } else { "HTTP1" }.to_owned()
}

fn plain(value: impl ToString) -> String {
    value.to_string()
}

fn codings(all: Vec<Coding>) -> String {
    list(all.iter().map(|coding| coding.name()))
}
