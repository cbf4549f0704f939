//! Lists the replies to which each need of the admission plan can lead.
//!
//! Credentials are never verified here: a request that has one may be admitted or refused.

use http::header::AUTHORIZATION;

use super::forecast::Prediction;
use crate::admission::{Need, denied, invalid_certificate, missing_certificate};
use crate::filter::{apply_rewrite, modify_request_headers};
use crate::local_reply::{self, LocalReply};
use crate::snapshot::{
    BackendTarget, ClientCertificateCheck, ClientCertificateMode, ExternalAuth, Filter, InspectedRequest, Jwt, JwtKeys,
    Key, Principal,
};
use crate::table::policy_set::Target;

impl Prediction<'_> {
    /// Records what may come of a need. Returns the reply if the table shows that there is one.
    pub(super) fn consider(&mut self, need: Need<'_>) -> Result<(), LocalReply> {
        let request = self.request;
        match need {
            Need::Address { refusal, condition } => self.may_get(*refusal, condition),
            Need::Authorization => {
                let rules = request.before_routing.iter().chain([&request.matched]);
                self.authorize(&Vec::from_iter(rules.flat_map(|rule| rule.action.headers_set_after_routing())))?;
            }
            // The first authorization has listed what may come of the identity headers.
            Need::Reauthorization(_) => {}
            Need::VerifiedMatch => {
                self.may_get(local_reply::HEADER_UNVERIFIED, "if the verified headers do not match the rule");
            }
            Need::ClientCertificate(check) if request.tls => self.client_certificate(check),
            Need::ClientBudget(_, status) => {
                let reply = local_reply::CLIENT_LIMITED.with_status(status);
                self.may_get(reply, "if the client exceeds the route's limits");
            }
            Need::RateBudget(limit) if !limit.count_only => {
                let reply = request.matched.action.rate_limit_reply();
                self.may_get(reply, format!("if the rate limit {} is exceeded", limit.id));
            }
            Need::Password(auth, _) => {
                self.may_get(LocalReply::unauthorized(&auth.realm), "if the credentials are wrong")
            }
            Need::OptionalPassword(_) => self.may_have_password = self.parts.headers.contains_key(AUTHORIZATION),
            Need::ApiKey(..) => self.may_get(local_reply::API_KEY_INVALID, "if the API key is unknown"),
            Need::Token(jwt, ..) => {
                self.may_have_claims = true;
                self.token(jwt);
            }
            Need::Claims(_) if !self.may_have_claims => return Err(local_reply::CLAIMS_DENIED),
            Need::Claims(rules) => self.claims(rules.iter().map(|rule| rule.claim.as_str())),
            Need::Session { login, starts_login } => {
                let reply = if starts_login { local_reply::LOGIN_STARTED } else { local_reply::LOGIN_REQUIRED };
                self.may_get(reply, "if the session is not valid");
                self.may_have_claims = true;
                self.claims(login.claims.require.iter().map(|rule| rule.claim.as_str()));
            }
            Need::Login(login) => {
                self.keys(&login.provider.key, &login.provider.url);
                return Err(local_reply::LOGIN_STARTED);
            }
            Need::UnderscoreHeaders => {
                request.table.restore_underscore_headers(
                    request.gateway,
                    request.port,
                    &request.matched,
                    request.canonical,
                    &mut self.parts,
                );
            }
            Need::Logout(_) => return Err(local_reply::LOGOUT),
            Need::Subrequest(auth) | Need::ForwardAuth(auth) => self.subrequest(auth)?,
            Need::Apply(Filter::RequestHeaders(modifier)) => modify_request_headers(modifier, &mut self.parts.headers),
            Need::Apply(Filter::Rewrite(rewrite)) => {
                let gateway = request.table.gateway_plan(request.gateway, request.matched.route);
                let decoded = gateway.and_then(|plan| plan.path_to_rewrite(&self.path, request.matched.path()));
                let path = decoded.as_deref().unwrap_or(&self.path);
                let rewritten = apply_rewrite(rewrite, path, request.matched.path(), &mut self.parts.headers);
                if let Some(path) = rewritten.map_err(local_reply::refused)? {
                    self.path = path;
                }
            }
            Need::ClientCertificate(_) | Need::RateBudget(_) | Need::SkipSubrequest(_) => {}
            Need::Challenge | Need::Reserve(_) | Need::RemoveCredentials | Need::Apply(_) => {}
            Need::RequestId | Need::IngressHeaders | Need::PolicyHeaders(_) | Need::RuleHeaders => {}
        }
        Ok(())
    }

    /// Evaluates the Gateway's AuthorizationPolicies. The values of the headers in `unverified` are not known.
    pub(super) fn authorize(&mut self, unverified: &[&str]) -> Result<(), LocalReply> {
        let request = self.request;
        if request.is_captured() {
            return Ok(());
        }
        let sent =
            InspectedRequest::new(self.parts.method.as_str(), &request.canonical.path, Some(&self.parts.headers))
                .with_host(Some(&request.canonical.host));
        let decide = |unknown_client, sent| {
            let client = request.client.map_or(unknown_client, Principal::Address);
            let permission =
                request.table.mesh.policies.authorize(Target::Gateway(request.gateway), client, request.port);
            permission.of_request(sent).clone()
        };
        let at_best = decide(Principal::FavorableAddress, sent.with_pending_headers(unverified));
        let at_worst = decide(Principal::Anonymous, sent.with_unknown_headers(unverified));
        let by_address = decide(Principal::Anonymous, sent.with_pending_headers(unverified));
        if let (None, Some(denial), Some(policy)) = (at_best.denial, at_worst.denial, &at_worst.policy) {
            let what = if by_address.denial.is_some() { "source address" } else { "verified identity" };
            let condition = format!("if authorizationpolicy/{}/{} refuses the {what}", policy.namespace, policy.name);
            self.may_get(denied(denial.name()), condition);
            return Ok(());
        }
        request.record("gateway", &at_best).map_err(|denial| denied(denial.name()))
    }

    /// Adds what a browser would get in place of a login's refusal.
    pub(super) fn consider_browser(&mut self, refusal: &LocalReply) {
        if refusal.reason == local_reply::LOGIN_REQUIRED.reason {
            self.may_get(local_reply::LOGIN_STARTED, "if a browser loads it as a page (GET, with Accept: text/html)");
        } else if *refusal == local_reply::LOGIN_STATE_INVALID {
            self.may_get(local_reply::LOGIN_COMPLETED, "if it completes a login that this browser began");
        }
    }

    fn client_certificate(&mut self, check: &ClientCertificateCheck) {
        if check.rules.mode == ClientCertificateMode::Required
            && let Some(reply) = missing_certificate(check, true)
        {
            self.may_get(reply, "if the client presents no certificate");
        }
        self.may_get(invalid_certificate(check), "if the client's certificate is not valid");
        if let Some(subject) = &check.rules.subject {
            let condition = format!("if the subject of the client's certificate does not match {subject}");
            self.may_get(local_reply::CERTIFICATE_DENIED, condition);
        }
    }

    fn token(&mut self, jwt: &Jwt) {
        let any_defect = LocalReply::error(local_reply::JWT_MALFORMED.status, "jwt_*", "");
        self.may_get(any_defect, "if the token is not valid; the reason names the defect");
        for provider in &jwt.providers {
            if let JwtKeys::Remote(source) = &provider.keys {
                self.keys(&source.key, &provider.issuer);
            }
        }
        self.claims(jwt.claims.require.iter().map(|rule| rule.claim.as_str()));
    }

    fn keys(&mut self, key_set: &Key, issuer: &str) {
        if self.request.table.key_set(key_set).is_none() {
            self.may_get(local_reply::KEYS_UNAVAILABLE, format!("if the keys of {issuer} are not fetched yet"));
        }
    }

    fn claims<'n>(&mut self, names: impl Iterator<Item = &'n str>) {
        let names: Vec<&str> = names.collect();
        if !names.is_empty() {
            let condition = format!("if a required claim does not match: {}", names.join(", "));
            self.may_get(local_reply::CLAIMS_DENIED, condition);
        }
    }

    fn subrequest(&mut self, auth: &ExternalAuth) -> Result<(), LocalReply> {
        let request = self.request;
        let options = &auth.options;
        let is_reachable = |target: &BackendTarget| match target {
            BackendTarget::External(target) => target.refusal().is_none(),
            other => request.table.available(other).is_some(),
        };
        // Its rules or a route may respond in place of the service.
        if options.rules.is_empty() && options.local.is_none() && !auth.target.as_ref().is_none_or(is_reachable) {
            let ranges = options.any_of.as_ref().ok_or(local_reply::AUTH_FAILED)?;
            if !self.may_have_password && (request.client.is_some() || ranges.is_empty()) {
                return Err(local_reply::AUTH_FAILED);
            }
            self.may_get(local_reply::AUTH_FAILED, "if neither its address nor a password admits the client");
        } else if options.standard.is_some() {
            let condition = "if the authorization service denies it; the service sets the status";
            self.may_get(local_reply::AUTH_DENIED, condition);
            self.may_get(local_reply::AUTH_SERVICE_FAILED, "if the authorization service fails");
            self.may_get(local_reply::AUTH_TIMEOUT, "if the authorization service does not respond in time");
        } else {
            let anonymous = match auth.sign_in {
                Some(_) => LocalReply::redirect(302, ""),
                None => LocalReply::unauthenticated(None),
            };
            self.may_get(anonymous, "if the authentication service does not know the client");
            self.may_get(local_reply::AUTH_DENIED, "if the authentication service denies the request");
            self.may_get(local_reply::AUTH_FAILED, "if the authentication service fails");
        }
        Ok(())
    }
}
