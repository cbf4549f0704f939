//! Predicts the result of a rule's client certificate check, for `meshctl explain`.

use super::forecast::{Forecast, Reply, RoutedRequest};
use crate::snapshot::{ClientCertificateMode, Filter};

impl RoutedRequest<'_> {
    /// A client that uses TLS is assumed to have a valid certificate.
    pub(super) fn client_certificate(&self, forecast: &mut Forecast) -> Result<(), Reply> {
        const SUBJECT: Reply = (403, "client_certificate_denied");
        let action = self.matched.action;
        let Some(check) = action.filters.iter().find_map(Filter::client_certificate) else { return Ok(()) };
        let is_required = check.rules.mode == ClientCertificateMode::Required;
        let refused = |reason| if check.rules.error_page.is_some() { (302, "redirect") } else { (400, reason) };
        if !self.tls {
            let to_https = action.filters.iter().find_map(|filter| match filter {
                Filter::Redirect(redirect) if redirect.unless_tls && !self.secure => Some(redirect.status),
                _ => None,
            });
            return match to_https {
                Some(_) if action.broken => Err((500, "rule_broken")),
                Some(status) => Err((status, "redirect")),
                None if check.allow_plain => Ok(()),
                None if is_required => Err(refused("client_certificate_missing")),
                None if check.rules.subject.is_some() => Err(SUBJECT),
                None => Ok(()),
            };
        }
        if self.table.trust_bundle(&check.trust).is_none() {
            return Err((500, "rule_broken"));
        }
        if is_required {
            forecast.may_get(refused("client_certificate_missing"), "if the client presents no certificate");
        }
        forecast.may_get(refused("client_certificate_invalid"), "if the client's certificate is not valid");
        if let Some(subject) = &check.rules.subject {
            forecast.may_get(SUBJECT, format!("if the subject of the client's certificate does not match {subject}"));
        }
        Ok(())
    }
}
