//! RoutePolicies, their bindings, rate limits and direct responses to messages and back.

use std::sync::Arc;
use std::time::Duration;

use meshgate_core::resource::RoutePolicy;
use meshgate_core::snapshot::{
    DirectResponse, Filter, ListenerFilter, ListenerPolicies, PolicyBinding, PolicyScope, RateLimit, RateLimitKey,
};
use meshgate_proto::snapshot as pb;
use pb::rate_limit::Key as KeyMessage;

use super::{filter, policy_settings};

pub(super) mod encode {
    use super::*;
    use crate::commit::key_to_proto;
    use crate::resource::value::nanos;

    pub(in crate::resource) fn policy(policy: &RoutePolicy) -> pb::RoutePolicy {
        pb::RoutePolicy {
            needs: Vec::new(),
            generation: policy.generation,
            filters: policy.filters.iter().map(filter::encode::filter).collect(),
            settings: Some(policy_settings::encode::settings(&policy.settings)),
            broken: policy.broken,
        }
    }

    pub(in crate::resource) fn binding(binding: &PolicyBinding) -> pb::PolicyBinding {
        let (scope, rule) = match binding.scope {
            PolicyScope::Default => (pb::PolicyScope::Default, 0),
            PolicyScope::Gateway => (pb::PolicyScope::Gateway, 0),
            PolicyScope::ListenerSet => (pb::PolicyScope::ListenerSet, 0),
            PolicyScope::Listener => (pb::PolicyScope::Listener, 0),
            PolicyScope::Route => (pb::PolicyScope::Route, 0),
            PolicyScope::Rule(index) => (pb::PolicyScope::Rule, index),
        };
        pb::PolicyBinding { policy: Some(key_to_proto(&binding.policy)), scope: scope.into(), rule }
    }

    /// A listener to which nothing applies has no message.
    pub(in crate::resource) fn listener_policies(policies: &ListenerPolicies) -> Option<pb::ListenerPolicies> {
        let step = |step: &ListenerFilter| match step {
            ListenerFilter::ExternalAuth(auth) => {
                let auth = filter::encode::filter(&Filter::ExternalAuth((**auth).clone()));
                pb::ListenerFilter { filter: Some(auth), policy: None }
            }
            ListenerFilter::Policy(key) => pb::ListenerFilter { filter: None, policy: Some(key_to_proto(key)) },
        };
        (!policies.is_empty()).then(|| pb::ListenerPolicies {
            filters: policies.filters.iter().map(step).collect(),
            bindings: policies.bindings.iter().map(binding).collect(),
            broken: policies.broken,
        })
    }

    pub(in crate::resource) fn rate_limit(limit: &RateLimit) -> pb::RateLimit {
        let key = match &limit.key {
            RateLimitKey::Global => KeyMessage::Global(pb::Any {}),
            RateLimitKey::Address => KeyMessage::Address(pb::Any {}),
            RateLimitKey::Header(name) => KeyMessage::Header(name.to_string()),
            RateLimitKey::Claim(claim) => KeyMessage::Claim(claim.clone()),
            RateLimitKey::ApiKey => KeyMessage::ApiKey(pb::Any {}),
        };
        pb::RateLimit {
            id: limit.id.clone(),
            requests: limit.requests,
            period_ns: nanos(limit.period),
            burst: limit.burst,
            key: Some(key),
            per_route: limit.per_route,
            per_peer: limit.per_peer,
            count_only: limit.count_only,
        }
    }

    pub(in crate::resource) fn direct_response(response: &DirectResponse) -> pb::DirectResponse {
        let headers = response.headers.iter().map(|(name, value)| policy_settings::encode::header(name, Some(value)));
        pb::DirectResponse { status: response.status.into(), headers: headers.collect(), body: response.body.clone() }
    }
}

pub(super) mod decode {
    use super::*;
    use crate::resource::value::{Decoded, all, header_name, key, malformed, status};

    pub(in crate::resource) fn policy(message: pb::RoutePolicy) -> Decoded<RoutePolicy> {
        let (filters, unknown) = filter::decode::filters(message.filters)?;
        let mut policy = RoutePolicy::default();
        policy.generation = message.generation;
        policy.broken = message.broken || unknown || !filters.iter().all(is_for_policies);
        policy.filters = filters;
        policy.settings = policy_settings::decode::settings(message.settings.unwrap_or_default())?;
        Ok(policy)
    }

    /// Whether this version enforces a filter when a policy has it. A later one may allow more.
    fn is_for_policies(filter: &Filter) -> bool {
        matches!(filter, Filter::Clients(_) | Filter::BodySize(_) | Filter::RateLimit(_) | Filter::DirectResponse(_))
            || matches!(filter, Filter::BasicAuth(_) | Filter::ApiKeys(_) | Filter::Jwt(_) | Filter::Oidc(_))
            || matches!(filter, Filter::ExternalAuth(_) | Filter::Limits(_))
    }

    pub(in crate::resource) fn binding(message: pb::PolicyBinding) -> Decoded<PolicyBinding> {
        let scope = match message.scope() {
            pb::PolicyScope::Default => PolicyScope::Default,
            pb::PolicyScope::Gateway => PolicyScope::Gateway,
            pb::PolicyScope::ListenerSet => PolicyScope::ListenerSet,
            pb::PolicyScope::Listener => PolicyScope::Listener,
            pb::PolicyScope::Route => PolicyScope::Route,
            pb::PolicyScope::Rule => PolicyScope::Rule(message.rule),
        };
        Ok(PolicyBinding { policy: key(message.policy)?, scope })
    }

    /// What cannot be decoded breaks the listener. An error would keep the previous version of the whole Gateway.
    pub(in crate::resource) fn listener_policies(message: pb::ListenerPolicies) -> ListenerPolicies {
        match (all(message.filters, listener_filter), all(message.bindings, binding)) {
            (Ok(filters), Ok(bindings)) => ListenerPolicies { filters, bindings, broken: message.broken },
            _ => ListenerPolicies { broken: true, ..ListenerPolicies::default() },
        }
    }

    fn listener_filter(message: pb::ListenerFilter) -> Decoded<ListenerFilter> {
        let Some(step) = message.filter else { return key(message.policy).map(ListenerFilter::Policy) };
        match filter::decode::filters(vec![step])?.0.pop() {
            Some(Filter::ExternalAuth(auth)) => Ok(ListenerFilter::ExternalAuth(Box::new(auth))),
            _ => Err(malformed("unknown kind of listener filter")),
        }
    }

    pub(in crate::resource) fn rate_limit(message: pb::RateLimit) -> Decoded<Arc<RateLimit>> {
        if message.requests == 0 || message.burst == 0 || message.period_ns == 0 {
            return Err(malformed("a rate limit is zero"));
        }
        let key = match message.key.ok_or_else(|| malformed("unknown key of a rate limit"))? {
            KeyMessage::Global(_) => RateLimitKey::Global,
            KeyMessage::Address(_) => RateLimitKey::Address,
            KeyMessage::Header(name) => RateLimitKey::Header(header_name(&name)?),
            KeyMessage::Claim(claim) => RateLimitKey::Claim(claim),
            KeyMessage::ApiKey(_) => RateLimitKey::ApiKey,
        };
        Ok(Arc::new(RateLimit {
            id: message.id,
            requests: message.requests,
            period: Duration::from_nanos(message.period_ns),
            burst: message.burst,
            key,
            per_route: message.per_route,
            per_peer: message.per_peer,
            count_only: message.count_only,
        }))
    }

    pub(in crate::resource) fn direct_response(message: pb::DirectResponse) -> Decoded<Filter> {
        let headers = all(message.headers, policy_settings::decode::header)?;
        let headers = headers.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        let response = DirectResponse { status: status(message.status)?, headers, body: message.body };
        Ok(Filter::DirectResponse(Arc::new(response)))
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::{AuthProtocol, Key, Kind, Resource, SecretValue};
    use prost::Message;

    use super::*;
    use crate::examples;

    fn sealed() -> Vec<(Key, Resource)> {
        examples::route_policies(&SecretValue::Sealed(vec![1, 2, 3]))
    }

    fn example(kind: Kind) -> Resource {
        sealed().into_iter().find(|(key, _)| key.kind == kind).unwrap().1
    }

    #[test]
    fn policies_and_their_users_round_trip() {
        for (key, resource) in sealed() {
            assert_eq!(crate::decode(key.kind, &crate::encode(&resource)).unwrap(), resource, "{key}");
        }
        assert_eq!(crate::generation(&crate::encode(&example(Kind::RoutePolicy))), Some(4));
    }

    #[test]
    fn plain_secrets_are_found_and_never_encoded() {
        let (text, mut found) = (b"plain secret", 0);
        for ((key, mut resource), (_, expected)) in
            examples::route_policies(&SecretValue::Plain(text.to_vec())).into_iter().zip(sealed())
        {
            assert!(crate::encode(&resource).windows(text.len()).all(|bytes| bytes != text), "{key}");
            for secret in resource.secrets_mut() {
                *secret = SecretValue::Sealed(vec![1, 2, 3]);
                found += 1;
            }
            assert_eq!(resource, expected, "{key}");
        }
        assert_eq!(found, 5);
    }

    /// A peer breaks a rule whose filter has a tag that it does not know.
    #[test]
    fn new_filters_have_tags_that_older_peers_do_not_know() {
        const HIGHEST_OLDER_TAG: u32 = 80;
        let Resource::RoutePolicy(policy) = example(Kind::RoutePolicy) else { panic!("a policy") };
        let standard = Filter::ExternalAuth(examples::standard_auth(AuthProtocol::Http));
        for new in policy.filters.iter().filter(|it| !matches!(it, Filter::BasicAuth(_))).chain([&standard]) {
            let bytes = filter::encode::filter(new).encode_to_vec();
            assert!(prost::encoding::decode_key(&mut &bytes[..]).unwrap().0 > HIGHEST_OLDER_TAG, "{new:?}");
        }
    }

    #[test]
    fn a_policy_from_a_later_version_is_broken() {
        let is_broken = |change: fn(&mut pb::RoutePolicy)| {
            let mut message = pb::RoutePolicy::decode(crate::encode(&example(Kind::RoutePolicy))).unwrap();
            change(&mut message);
            let decoded = crate::decode(Kind::RoutePolicy, &message.encode_to_vec().into()).unwrap();
            matches!(decoded, Resource::RoutePolicy(policy) if policy.broken && policy.generation == 4)
        };
        fn add(message: &mut pb::RoutePolicy, filter: pb::filter::Filter) {
            message.filters.push(pb::Filter { filter: Some(filter) });
        }
        assert!(!is_broken(|_| {}));
        assert!(is_broken(|message| message.needs.push(999)));
        assert!(is_broken(|message| message.filters.push(pb::Filter::default())));
        assert!(is_broken(|message| add(message, pb::filter::Filter::Cors(pb::Cors::default()))));
        assert!(is_broken(|message| {
            let without_key = pb::RateLimit { requests: 1, burst: 1, period_ns: 1, ..Default::default() };
            add(message, pb::filter::Filter::RateLimit(without_key));
        }));
    }

    #[test]
    fn an_unknown_listener_filter_breaks_only_its_listener() {
        for filter in [None, Some(pb::Filter::default())] {
            let mut message = pb::Gateway::decode(crate::encode(&example(Kind::Gateway))).unwrap();
            assert!(message.needs.is_empty(), "an older peer still applies the Gateway");
            message.listeners[1].policies = Some(pb::ListenerPolicies {
                filters: vec![pb::ListenerFilter { filter, policy: None }],
                ..Default::default()
            });
            let decoded = crate::decode(Kind::Gateway, &message.encode_to_vec().into()).unwrap();
            let Resource::Gateway(gateway) = decoded else { panic!("a Gateway") };
            assert_eq!(Vec::from_iter(gateway.listeners.iter().map(|it| it.policies.broken)), [false, true]);
        }
    }

    #[test]
    fn a_binding_with_an_unknown_scope_covers_the_whole_route() {
        let policy = Key::new(Kind::RoutePolicy, "shop", "all");
        let known = encode::binding(&PolicyBinding { policy, scope: PolicyScope::Rule(2) });
        assert_eq!(decode::binding(pb::PolicyBinding { scope: 99, ..known }).unwrap().scope, PolicyScope::Route);
    }
}
