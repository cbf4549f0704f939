//! Holds the evaluator of AuthorizationPolicies to a naive one, which knows one client and one reading of a request.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use meshgate_core::snapshot::{
    AuthorizationPolicy, AuthorizationRules, AuthorizationTarget, ExtendedResource, Extensions, HeaderCondition,
    InspectedRequest, Key, Kind, LabelSelector, PathRange, RequestMatch, Resource, SnapshotId, SourceMatch,
    TrafficRule, Transport, Workload,
};
use meshgate_core::table::{Flow, Origin, Table};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

const NAMES: [&str; 2] = ["a", "b"];
const PODS: [(&str, &str); 4] = [("a", "a"), ("a", "b"), ("b", "a"), ("b", "b")];
const METHODS: [&str; 2] = ["GET", "POST"];
const PATHS: [&str; 4] = ["/", "/x", "/x/y", "/xy"];
const PORTS: [u16; 2] = [80, 81];

/// Spellings that some backend reads as `/x/y`.
const ODD_PATHS: [&str; 6] = ["//x/y", "/x//y", "/x%2Fy", "/X/Y", "/x;v/y", "/x/y/"];

fn text(all: &'static [&'static str]) -> impl Strategy<Value = String> + Clone {
    select(all).prop_map(str::to_owned)
}

/// Mostly empty, so that many rules match.
fn few<S: Strategy<Value: Clone> + Clone>(item: S) -> impl Strategy<Value = Vec<S::Value>> + Clone {
    option::weighted(0.35, vec(item, 1..3)).prop_map(Option::unwrap_or_default)
}

fn request_match() -> impl Strategy<Value = RequestMatch> {
    let methods = few(text(&METHODS));
    let paths = few(prop_oneof![text(&PATHS).prop_map(PathRange::Exact), text(&PATHS).prop_map(PathRange::Prefix)]);
    let headers = few(option::of(text(&NAMES)).prop_map(|value| HeaderCondition::new("x-user".into(), value)));
    ([methods.clone(), methods], [paths.clone(), paths], [headers.clone(), headers]).prop_map(
        |(methods, paths, headers)| {
            let mut http = RequestMatch::default();
            [http.methods, http.not_methods] = methods;
            [http.paths, http.not_paths] = paths;
            [http.headers, http.not_headers] = headers;
            http
        },
    )
}

fn policy() -> impl Strategy<Value = AuthorizationRules> {
    let source = (any::<bool>(), option::of(text(&NAMES)), option::of(text(&NAMES)));
    let source = source.prop_map(|(is_gateway, namespace, name)| SourceMatch::new(is_gateway, namespace, name));
    let ports = few(select(&PORTS));
    let parts = (
        option::of(vec(source.clone(), 0..3)),
        few(source),
        [ports.clone(), ports],
        option::weighted(0.7, request_match()),
    );
    let rule = parts.prop_map(|(sources, not_sources, ports, http)| {
        let mut rule = TrafficRule::default();
        rule.sources = sources;
        rule.not_sources = not_sources;
        [rule.ports, rule.not_ports] = ports;
        rule.http = http.map(Arc::new);
        rule
    });
    (any::<bool>(), vec(rule, 0..4)).prop_map(|(denies, rules)| AuthorizationRules::new(denies, rules))
}

fn address(pod: usize) -> IpAddr {
    IpAddr::from([10, 0, 0, u8::try_from(pod).unwrap() + 1])
}

/// The policies select all pods of the namespace `a`, and have their positions as names.
fn table(policies: &[AuthorizationRules]) -> Table {
    let pods = PODS.iter().enumerate().map(|(index, (namespace, name))| {
        let pod = Workload { addresses: vec![address(index)], service_account: (*name).into(), ..Workload::default() };
        (Key::new(Kind::Workload, namespace, name), Some(Resource::Workload(pod).into()))
    });
    let policies = policies.iter().enumerate().map(|(index, rules)| {
        let mut extensions = Extensions::default();
        extensions.authorization = rules.released().is_none().then(|| rules.clone());
        let target = AuthorizationTarget::Pods(LabelSelector::default());
        let policy = AuthorizationPolicy { target, rules: rules.released().unwrap_or_default(), audit: false };
        (
            Key::new(Kind::AuthorizationPolicy, "a", &index.to_string()),
            Some(ExtendedResource::new(Resource::AuthorizationPolicy(policy), extensions)),
        )
    });
    Table::default().update_extended(SnapshotId::default(), &Vec::from_iter(pods.chain(policies))).0
}

fn flow(origin: Origin<'_>, port: u16) -> Flow<'_> {
    Flow { origin, to: SocketAddr::new(address(0), port), transport: Transport::Tcp, node: None, to_own_node: false }
}

fn headers(lines: &[(&'static str, &'static str)]) -> HeaderMap {
    lines.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect()
}

#[derive(Clone, Copy, Debug)]
struct Traffic {
    /// An index into [`PODS`]; `None` is a node.
    client: Option<usize>,
    /// The client is a Gateway with that pod's namespace and name.
    is_gateway: bool,
    port: u16,
    is_http: bool,
    method: &'static str,
    method_override: Option<&'static str>,
    path: &'static str,
    user: Option<&'static str>,
}

prop_compose! {
    fn traffic()(
        client in option::weighted(0.8, 0..PODS.len()), is_gateway in any::<bool>(), port in select(&PORTS),
        is_http in proptest::bool::weighted(0.8), method in select(&METHODS), path in select(&PATHS), user in option::of(select(&NAMES)),
        method_override in option::weighted(0.3, select(&METHODS)),
    ) -> Traffic {
        Traffic { client, is_gateway, port, is_http, method, method_override, path, user }
    }
}

impl Traffic {
    fn is_allowed(&self, policies: &[AuthorizationRules]) -> bool {
        let matches = |denies| policies.iter().any(|policy| policy.denies == denies && self.matches(policy));
        !matches(true) && (matches(false) || policies.iter().all(|policy| policy.denies))
    }

    fn matches(&self, policy: &AuthorizationRules) -> bool {
        let is_client = |it: &SourceMatch| {
            let Some((namespace, name)) = self.client.map(|index| PODS[index]) else { return false };
            it.is_gateway == self.is_gateway
                && it.namespace.iter().all(|it| it == namespace)
                && it.name.iter().all(|it| it == name)
        };
        policy.rules.iter().any(|rule| {
            rule.sources.iter().all(|sources| sources.iter().any(is_client))
                && !rule.not_sources.iter().any(is_client)
                && is_listed(&rule.ports, &rule.not_ports, |port| *port == self.port)
                && rule
                    .http
                    .iter()
                    .all(|http| if self.is_http { self.is_request(http, policy.denies) } else { policy.denies })
        })
    }

    fn is_request(&self, http: &RequestMatch, denies: bool) -> bool {
        let is_path = |range: &PathRange| match range {
            PathRange::Prefix(prefix) => prefix == "/" || format!("{}/", self.path).starts_with(&format!("{prefix}/")),
            other => *other == PathRange::Exact(self.path.into()),
        };
        let is_header = |it: &HeaderCondition| self.user.is_some_and(|user| it.value.iter().all(|value| value == user));
        let is_method = |sent: &str| is_listed(&http.methods, &http.not_methods, |method| method == sent);
        (is_method(self.method) || denies && self.method_override.is_some_and(is_method))
            && (denies || !http.not_methods.iter().any(|method| Some(method.as_str()) == self.method_override))
            && is_listed(&http.paths, &http.not_paths, is_path)
            && http.headers.iter().all(is_header)
            && !http.not_headers.iter().any(is_header)
    }

    fn headers(&self) -> HeaderMap {
        let user = self.user.map(|user| ("x-user", user));
        let method = self.method_override.map(|method| ("x-http-method-override", method));
        headers(&Vec::from_iter(user.into_iter().chain(method)))
    }
}

fn is_listed<T>(included: &[T], excluded: &[T], is_it: impl Fn(&T) -> bool) -> bool {
    (included.is_empty() || included.iter().any(&is_it)) && !excluded.iter().any(is_it)
}

proptest! {
    #[test]
    fn the_evaluator_agrees_with_a_naive_one(policies in vec(policy(), 0..4), all in vec(traffic(), 40)) {
        let table = table(&policies);
        let gateways = PODS.map(|(namespace, name)| Key::new(Kind::Gateway, namespace, name));
        for sent in all {
            let origin = match sent.client {
                Some(index) if sent.is_gateway => Origin::Gateways(&gateways[index..=index]),
                Some(index) => Origin::Client(address(index)),
                None => Origin::Node("n9", address(9)),
            };
            let headers = sent.headers();
            let decide = |origin| {
                let permission = table.authorize(&flow(origin, sent.port), None);
                let request = InspectedRequest::new(sent.method, sent.path, Some(&headers));
                if sent.is_http { permission.of_request(request) } else { permission.of_bytes() }.clone()
            };
            let ruling = decide(origin);
            prop_assert_eq!(ruling.denial.is_none(), sent.is_allowed(&policies), "{:?}", sent);
            match ruling.policy.map(|key| &policies[key.name.parse::<usize>().unwrap()]) {
                Some(named) => prop_assert_eq!(sent.is_allowed(std::slice::from_ref(named)), ruling.denial.is_none()),
                None => prop_assert!(ruling.denial.is_none()),
            }

            let released = table.judge(&flow(origin, sent.port));
            let released = if sent.is_http { released.of_request(sent.method, sent.path) } else { released.of_bytes() };
            prop_assert!(released.is_err() || sent.is_allowed(&policies), "the released API admits {:?}", sent);

            let allows = |index, is_gateway| Traffic { client: Some(index), is_gateway, ..sent }.is_allowed(&policies);
            prop_assert_eq!(decide(Origin::Gateways(&gateways)).denial.is_none(), (0..PODS.len()).any(|it| allows(it, true)));
            prop_assert!(decide(Origin::Client(address(9))).denial.is_some() || (0..PODS.len()).all(|it| allows(it, false)));
        }
    }

    #[test]
    fn no_other_spelling_of_a_denied_request_is_allowed(policies in vec(policy(), 1..4), sent in traffic()) {
        let sent = Traffic { client: Some(1), is_gateway: false, is_http: true, method_override: None, path: "/x/y", user: Some("a"), ..sent };
        let permission = table(&policies).authorize(&flow(Origin::Client(address(1)), sent.port), None);
        let spellings = [sent.headers(), headers(&[("x_user", "a")]), headers(&[("x-user", "b, a")]), headers(&[("x-user", "b"), ("x-user", "a")])];
        for headers in spellings.iter().map(Some).chain([None]) {
            for path in ODD_PATHS.into_iter().chain([sent.path]) {
                let ruling = permission.of_request(InspectedRequest::new(sent.method, path, headers));
                prop_assert!(ruling.denial.is_some() || sent.is_allowed(&policies), "{} with {:?}", path, headers);
            }
        }
    }
}
