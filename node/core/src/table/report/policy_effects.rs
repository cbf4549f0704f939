//! Summarizes what one RoutePolicy declares. Header values are left out, because they may be credentials.

use super::policy_report::{access_rules, restriction};
use crate::object::RoutePolicy;
use crate::snapshot::{Filter, Key};
use crate::table::setting_text::list;
use crate::table::settings::{MergedSettings, SettingsLayer};

impl RoutePolicy {
    /// Its restrictions, and then its settings.
    pub(crate) fn effects(&self, key: &Key) -> Vec<String> {
        let mut effects = Vec::from_iter(self.filters.iter().map(|filter| match filter {
            Filter::ExternalAuth(_) => "externalAuth".to_owned(),
            other => restriction(other),
        }));
        effects.extend(self.basic_auth.iter().map(|auth| format!("basicAuth: realm {}", auth.realm)));
        effects.extend(self.api_keys.is_some().then(|| "apiKeys".to_owned()));
        effects.extend(self.jwt.iter().map(|jwt| format!("jwt: {}", list(jwt.providers.iter().map(|it| &it.issuer)))));
        effects.extend(self.oidc.iter().map(|oidc| format!("oidc: {}", oidc.issuer.url)));
        effects.extend(access_rules(&self.access));
        let layer = SettingsLayer { policy: key, settings: &self.settings, body_limit: None, has_exemptions: false };
        let mut settings = MergedSettings::of(std::iter::once(layer));
        let has_request_headers = !std::mem::take(&mut settings.request_headers).is_empty();
        let has_response_headers = !settings.response_headers.is_empty() || !settings.response_templates.is_empty();
        settings.response_headers.clear();
        settings.response_templates.clear();
        effects.extend(settings.lines(key).iter().map(|line| format!("{}: {}", line.name, line.value)));
        effects.extend(has_request_headers.then(|| "requestHeaders".to_owned()));
        effects.extend(has_response_headers.then(|| "responseHeaders".to_owned()));
        effects.extend((!self.error_pages.is_empty()).then(|| "errorPages".to_owned()));
        effects
    }
}
