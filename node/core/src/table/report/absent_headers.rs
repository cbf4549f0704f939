//! Finds requests that a policy admits without setting the identity header that a rule reads, for `meshctl analyze`.

use http::HeaderMap;

use super::backend_paths::Placement;
use super::denied_requests::{HttpRule, path_texts};
use super::exempt_requests::ListedRequest;
use crate::admission::identity::{self, includes};
use crate::admission::method_of;
use crate::snapshot::{AccessMethod, Filter, InspectedRequest, Principal};
use crate::table::Table;
use crate::table::applied::Source;
use crate::table::policy_set::Target;

/// The most ranges of allowed addresses from which a request is tried.
const MAX_RANGES: usize = 8;

/// A rule's condition on an identity header, on one match.
pub(super) struct IdentityCondition<'a> {
    pub table: &'a Table,
    pub placement: &'a Placement<'a>,
    pub rule: HttpRule<'a>,
    /// The policy that sets the header.
    pub setter: &'a Source,
    pub name: &'a str,
}

impl IdentityCondition<'_> {
    /// Says for which requests the header is absent, if the rule then does not do what it seems to.
    pub(super) fn absent_header(&self) -> Option<String> {
        self.exempt_request().or_else(|| self.locked_out_address()).or_else(|| self.unrecognized_method())
    }

    /// Whether the Gateway refuses a request without headers, even if those in `pending` get the best values.
    fn is_denied(&self, client: Principal<'_>, method: &str, host: &str, path: &str, pending: &[&str]) -> bool {
        let (gateway, port) = (self.placement.gateway, self.placement.listener.listener.port);
        let permission = self.table.mesh.policies.authorize(Target::Gateway(gateway), client, port);
        let no_headers = HeaderMap::new();
        let request = InspectedRequest::new(method, path, Some(&no_headers)).with_host(Some(host));
        permission.of_request(request.with_pending_headers(pending)).denial.is_some()
    }

    /// Whether the rule keeps out a user whom the header names.
    fn is_ban(&self) -> bool {
        let HttpRule { policy, http, .. } = self.rule;
        let banned = if policy.rules.denies { &http.headers } else { &http.not_headers };
        banned.iter().any(|it| it.name == self.name && it.value.is_some())
    }

    /// Whether the rule may refuse a request because a header is absent.
    fn may_need_header(&self) -> bool {
        !self.rule.policy.rules.denies || !self.rule.http.not_headers.is_empty()
    }

    fn exempt_request(&self) -> Option<String> {
        let IdentityCondition { placement, rule, setter, name, .. } = *self;
        let paths = Vec::from_iter(path_texts(&rule.http.paths));
        // It is no surprise that a ban on one user does not hold where everyone is admitted, unless it lists that path.
        let matters = |it: &ListedRequest<'_>| {
            placement.is_exempt(setter, it)
                && !placement.is_preflight(it)
                && rule.may_apply(it.method, &it.host, &it.path)
                && (rule.policy.rules.denies && !paths.is_empty()
                    || self.may_need_header()
                        && self.is_denied(Principal::FavorableAddress, it.method, &it.host, &it.path, &[]))
        };
        let ListedRequest { method, path, .. } = placement.listed_requests(setter, &paths).into_iter().find(matters)?;
        Some(format!(
            "{} exempts {method} {path} of {}, so {name} is absent there for every user; leave those requests out of this \
             rule or of the exemption",
            setter.applied.key, placement.candidate.rule.route
        ))
    }

    /// Reports an allowed address that takes the place of a method that sets the header. Only a token comes before it.
    fn locked_out_address(&self) -> Option<String> {
        let IdentityCondition { placement, rule, setter, name, .. } = *self;
        let any_of = &setter.details.access.any_of;
        let is_skipped = |method: &AccessMethod| *method != AccessMethod::Token && any_of.contains(method);
        if !self.may_need_header()
            || !any_of.contains(&AccessMethod::Addresses)
            || !self.methods().0.iter().any(is_skipped)
        {
            return None;
        }
        let ranges = setter.applied.policy.filters.iter().find_map(|filter| match filter {
            Filter::Clients(ranges) => Some(&ranges.allow),
            _ => None,
        })?;
        let host = rule.host_at(placement);
        let path = rule.paths_at(placement).into_iter().find(|path| {
            let is_denied = |client, pending: &[&str]| self.is_denied(client, rule.method(), &host, path, pending);
            let mut clients = ranges.iter().take(MAX_RANGES).map(|range| Principal::Address(range.host(0)));
            clients.any(|client| is_denied(client, &[]) && !is_denied(client, &[name]))
        })?;
        Some(format!(
            "{} admits a client at an allowed address without setting {name}, so even a valid user there gets 403 for \
             {path} of {}; admit those addresses in this policy too, or remove addresses from anyOf",
            setter.applied.key, placement.candidate.rule.route
        ))
    }

    /// Reports a method by which a user can pass in place of every method that sets the header.
    ///
    /// A login and a token stand for one user. Of other methods, a rule that admits users may mean only one, but a ban
    /// must hold for all.
    fn unrecognized_method(&self) -> Option<String> {
        let any_of = &self.setter.details.access.any_of;
        let has_claims = |method: &AccessMethod| matches!(method, AccessMethod::Login | AccessMethod::Token);
        let is_listed =
            |method: &AccessMethod| any_of.contains(method) || has_claims(method) && any_of.iter().any(has_claims);
        let (with, without) = self.methods();
        let other = without.into_iter().find(|other| {
            has_claims(other) && with.iter().any(has_claims)
                || self.is_ban() && is_listed(other) && with.iter().all(is_listed)
        })?;
        let advice = match other {
            AccessMethod::Addresses => "remove addresses from anyOf",
            AccessMethod::Password => "name the header in basicAuth.userHeader",
            AccessMethod::ApiKey => "name the header in apiKeys.clientHeader",
            AccessMethod::Token => "add the header to jwt.claimsToHeaders",
            AccessMethod::Login => "add the header to oidc.claimsToHeaders",
            AccessMethod::ExternalAuth => "add the header to externalAuth.responseHeaders",
        };
        Some(format!(
            "{} sets {} only for {}, so this rule does not recognize a user who passes by {}; {advice}",
            self.setter.applied.key,
            self.name,
            Vec::from_iter(with.iter().map(|it| it.field())).join(" and "),
            other.field()
        ))
    }

    /// The policy's methods that set the header, and its other methods.
    fn methods(&self) -> (Vec<AccessMethod>, Vec<AccessMethod>) {
        let (mut with, mut without) = (Vec::new(), Vec::new());
        let mut add =
            |method: Option<AccessMethod>, sets: bool| if sets { with.extend(method) } else { without.extend(method) };
        for filter in &self.setter.applied.policy.filters {
            let mut sets = includes(identity::of_filters(std::slice::from_ref(filter)), self.name);
            match filter {
                Filter::BasicAuth(_) => sets = includes(self.setter.details.access.identity_headers(), self.name),
                Filter::Oidc(login) => {
                    if let Some(jwt) = &login.bearer {
                        let [by_login, by_token] = [&login.claims, &jwt.claims]
                            .map(|it| it.to_headers.iter().any(|(_, header)| header == self.name));
                        add(Some(AccessMethod::Token), by_token);
                        sets &= by_login || !by_token;
                    }
                }
                _ => {}
            }
            add(method_of(filter), sets);
        }
        (with, without)
    }
}
