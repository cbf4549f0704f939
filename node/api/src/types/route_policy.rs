//! meshgate's RoutePolicy, from which a test generates its CRD. A field of the type [`Value`] is a number or a string.
//!
//! A field's doc comment is its description, and the list after `=>` has its constraints. The translation checks the
//! same constants, because files pass no API server.

mod access;
mod authentication;
mod changes;

use std::ops::RangeInclusive;

use meshgate_core::object::ObjectKind;
#[cfg(test)]
use meshgate_core::snapshot::{AccessMethod, CookieAttributes};
use meshgate_core::snapshot::{AppProtocol, Coding};
use serde_json::Value;

pub(crate) use self::access::*;
pub(crate) use self::authentication::*;
pub(crate) use self::changes::*;
use super::crd_structs;
#[cfg(test)]
use super::schema::*;
#[cfg(test)]
use super::{MAX_HEADER_NAME, MAX_HEADER_VALUE, MAX_LABEL, MAX_NAME};

/// Also the most entries of the status.
pub(crate) const MAX_TARGETS: usize = 16;
pub(crate) const MAX_RATE_LIMITS: usize = 16;
pub(crate) const MAX_ERROR_PAGES: usize = 16;
pub(crate) const MAX_ADDRESS_RANGES: usize = 1024;
pub(crate) const MAX_HEADERS: usize = 32;
pub(crate) const MAX_MEDIA_TYPES: usize = 64;
pub(crate) const MAX_STATUSES: usize = 32;
pub(crate) const MAX_PAGE_BODIES: usize = 4;
pub(crate) const MAX_PATH: usize = 1024;
/// The longest realm, scope, media type, or name of a claim or hash key.
pub(crate) const MAX_TEXT: usize = 256;
pub(crate) const MAX_HOST: usize = 259;
/// The largest body or key set, in bytes.
pub(crate) const MAX_INLINE: usize = 64 * 1024;
pub(crate) const MIN_STATUS: u16 = 200;
pub(crate) const MIN_ERROR_STATUS: u16 = 400;
#[cfg(test)]
const ERROR_STATUSES: &str = "^[45][0-9]{2}(-[45][0-9]{2})?$";
pub(crate) const MAX_STATUS: u16 = 599;
/// For `requests` and `burst`.
pub(crate) const REQUESTS: RangeInclusive<u32> = 1..=1_000_000_000;
pub(crate) const DIRECT_STATUS: RangeInclusive<u32> = 200..=599;
pub(crate) const ERROR_STATUS: RangeInclusive<u32> = MIN_ERROR_STATUS as u32..=MAX_STATUS as u32;
pub(crate) const HEALTH_THRESHOLD: RangeInclusive<u32> = 1..=100;
pub(crate) const EJECTION_FAILURES: RangeInclusive<u32> = 0..=1000;
pub(crate) const PERCENT: RangeInclusive<u32> = 0..=100;
pub(crate) const REQUESTS_PER_ENDPOINT: RangeInclusive<u32> = 0..=1_000_000;
pub(crate) const RATE_PERIOD: [&str; 2] = ["1s", "24h"];
pub(crate) const SLOW_START: [&str; 2] = ["0s", "1h"];
pub(crate) const HEALTH_INTERVAL: [&str; 2] = ["1s", "1h"];
pub(crate) const EJECTION_TIME: [&str; 2] = ["1s", "1h"];
pub(crate) const TARGET_KINDS: [ObjectKind; 8] = [
    ObjectKind::Gateway,
    ObjectKind::ListenerSet,
    ObjectKind::HttpRoute,
    ObjectKind::GrpcRoute,
    ObjectKind::TcpRoute,
    ObjectKind::TlsRoute,
    ObjectKind::UdpRoute,
    ObjectKind::Ingress,
];
pub(crate) const BACKEND_KINDS: [ObjectKind; 2] = [ObjectKind::Service, ObjectKind::XBackend];
pub(crate) const RATE_KEYS: [&str; 5] = ["Address", "Global", "Header", "Claim", "APIKey"];
/// Each with whether a peer has a budget of its own.
pub(crate) const RATE_SCOPES: [(&str, bool); 2] = [("Cluster", false), ("Peer", true)];
/// Each with whether excess requests are admitted.
pub(crate) const RATE_MODES: [(&str, bool); 2] = [("Enforce", false), ("Count", true)];
pub(crate) const CODINGS: [Coding; 3] = [Coding::Zstd, Coding::Brotli, Coding::Gzip];
pub(crate) const MAX_STANDBYS: usize = 4;
pub(crate) const STANDBY_KINDS: [&str; 3] = ["Service", "XBackend", "ServiceImport"];
pub(crate) const BACKEND_PROTOCOLS: [(&str, AppProtocol); 2] =
    [("HTTP1", AppProtocol::Http1), ("HTTP2", AppProtocol::H2c)];
pub(crate) const BALANCING_TYPES: [&str; 3] = ["LeastLoaded", "RoundRobin", "ConsistentHash"];
/// Each with its variable in a template, or the prefix of that.
pub(crate) const HASH_KEYS: [(&str, &str); 6] = [
    ("Header", "http_"),
    ("Cookie", "cookie_"),
    ("Query", "arg_"),
    ("Address", "remote_addr"),
    ("Host", "host"),
    ("URI", "request_uri"),
];

crd_structs! {
    struct RoutePolicy {
        spec: RoutePolicySpec,
    }

    struct RoutePolicySpec {
        /// The objects that the policy applies to. A policy that only an ExtensionRef filter or a defaultPolicy names
        /// needs none.
        target_refs: Vec<Target> => [max_items(MAX_TARGETS)],
        /// Further objects that the policy applies to, by their labels. They are in the policy's namespace.
        target_selectors: Vec<TargetSelector> => [max_items(MAX_TARGETS)],
        /// Requests to which none of this policy's restrictions apply. Other policies still do.
        exemptions: Vec<Exemption> => [max_items(MAX_EXEMPTIONS)],
        /// Restrictions of this policy of which a request has to meet only one. It must meet all others.
        any_of: Option<Vec<String>> => [some_items(AccessMethod::FIELDS.len()), unique(), each(one_of(&access_fields()))],
        /// The client addresses that are admitted. Other clients get 403.
        addresses: Option<Addresses>,
        /// The largest request body, as a size. Larger requests get 413.
        max_body_size: Option<Value> => [minimum(1), number_or("^[1-9][0-9]{0,9}([KMG]i)?$")],
        /// The largest request body, unless this or a more specific policy has maxBodySize, or an Ingress has a limit. 0 is
        /// no limit.
        default_max_body_size: Option<Value> => [minimum(0), number_or("^(0|[1-9][0-9]{0,9}([KMG]i)?)$")],
        /// Requires a user name and a password.
        basic_auth: Option<BasicAuth>,
        /// Requires an API key. The backend gets the client's name, and not the key.
        api_keys: Option<ApiKeys>,
        /// Requires a JSON Web Token. Beside oidc, it decides only about requests that carry a token.
        jwt: Option<Jwt>,
        /// Requires a login with OpenID Connect.
        oidc: Option<Oidc>,
        /// Asks another service whether a request may pass.
        external_auth: Option<ExternalAuth>,
        /// Rules on the claims of the token or login that a policy of this or a less specific target has verified. All must hold,
        /// or the client gets 403.
        require: Vec<ClaimRequirement> => [max_items(MAX_CLAIM_RULES)],
        /// Limits on the rate of requests. A request that exceeds one gets 429.
        rate_limits: Vec<RateLimit> => [max_items(MAX_RATE_LIMITS)],
        /// How clients learn of the rate limits of all policies.
        rate_limit_response: RateLimitResponse,
        /// The most requests that one client address may have open on one route, at each peer. Further ones get 503.
        max_concurrent_requests: Option<i64> => [within(REQUESTS)],
        /// Responds in place of a backend, after all restrictions have admitted the request.
        direct_response: Option<DirectResponse>,
        /// Redirects a request that all restrictions have admitted, unless its rule has a redirect of its own.
        redirect: Option<Redirect>,
        /// Leads clients from plain HTTP to HTTPS.
        https: Https,
        /// Changes the path and query that the backend gets, unless the rule changes the path itself. A policy that has it
        /// must not target an Ingress.
        rewrite: Option<Rewrite>,
        /// Headers that are set on the requests to backends, or removed from them. A name may occur once. Host takes only a
        /// fixed value.
        request_headers: HeaderChanges,
        /// Headers that are added to successful responses and to redirects, but not to errors.
        success_headers: Option<Vec<TemplatedHeader>> => [max_items(MAX_HEADERS)],
        /// Replaces text in the bodies of responses that are not compressed.
        response_body: Option<ResponseBody>,
        /// Admits request heads up to this size, at most 512Ki, where the peers' own limit is smaller.
        max_head_size: Option<Value> => [minimum(1), number_or("^[1-9][0-9]{0,9}([KMG]i)?$")],
        /// Whether requests with the method TRACE get 405. `false` does not lift that of another policy.
        refuse_trace: Option<bool>,
        /// Whether request headers with _ in their name are forwarded, except those that a backend could mistake for a header
        /// that meshgate sets, removes or checks. `false` does not override the setting of the peers or of an IngressClass.
        underscores_in_headers: Option<bool>,
        /// With IngressNginx, a rule's CORS filter works like the annotation enable-cors: any OPTIONS of an allowed origin gets 204,
        /// the backend's other CORS headers are kept, and a * in an origin is one label.
        cors_handling: Option<String> => [one_of(&CORS_HANDLING.map(|(name, _)| name))],
        /// With false, requests are left out of the access log and of taps. With true, no more specific policy and no
        /// annotation can leave them out. It does not turn on the log of a Gateway.
        access_log: Option<bool>,
        /// Compresses responses for clients that accept it.
        compression: Option<Compression>,
        /// Replaces the bodies of error responses. The first page that covers a response is used.
        error_pages: Vec<ErrorPage> => [max_items(MAX_ERROR_PAGES)],
        /// Replaces error responses with a 404 that has neither their headers nor their body.
        hide_errors: Option<HiddenErrors>,
        /// Whether a request body of unknown length is read first, and sent with a Content-Length. gRPC, upgrades and bodies
        /// for HTTP/2 backends are always streamed.
        request_buffering: Option<bool>,
        /// Attributes for the cookies of session persistence. Each one that is set replaces the rule's own.
        session_cookie: Option<SessionCookie>,
        /// Timeouts for rules that do not set them. 0s disables one.
        timeouts: Timeouts,
        /// Retries for rules that have no retry of their own.
        retry: Retry,
        /// Headers that are set on all responses, or removed from them. A name may occur once.
        response_headers: HeaderChanges,
        /// How the endpoints of backends are chosen and protected.
        backend: Backend,
    }

    struct Target {
        /// The default is the group of the kind.
        group: Option<String> => [one_of(&[ObjectKind::Gateway.group(), ObjectKind::Ingress.group()])],
        /// The kind of target.
        kind: Option<String> => [one_of(&TARGET_KINDS.map(ObjectKind::name))],
        /// Its name.
        name: String => [text(MAX_NAME)],
        /// The name of one listener or rule.
        section_name: Option<String> => [text(MAX_NAME)],
    } => [
        required(&["kind", "name"]),
        rule("!has(self.group) || (self.kind == 'Ingress') == (self.group == 'networking.k8s.io')",
             "group must be the group of the kind"),
        rule("self.kind != 'Ingress' || !has(self.sectionName)", "an Ingress has no sectionName"),
    ]

    struct Addresses {
        /// Addresses and CIDR ranges. If there are none, all that are not denied are admitted.
        allow: Vec<String> => [max_items(MAX_ADDRESS_RANGES), each(address_range())],
        /// Addresses and CIDR ranges. They take precedence over allow.
        deny: Vec<String> => [max_items(MAX_ADDRESS_RANGES), each(address_range())],
    } => [
        rule("has(self.allow) && size(self.allow) > 0 || has(self.deny) && size(self.deny) > 0",
             "allow or deny needs at least one entry"),
    ]

    struct BackendRef {
        /// The default is the group of the kind.
        group: String => [max_length(MAX_NAME)],
        /// The default is Service.
        kind: Option<String> => [one_of(&BACKEND_KINDS.map(ObjectKind::name))],
        /// The default is the policy's. Another one needs a ReferenceGrant.
        namespace: Option<String> => [text(MAX_LABEL)],
        /// Its name.
        name: String => [text(MAX_NAME)],
        /// The port of the Service.
        port: Option<i64> => [within(1..=u16::MAX.into())],
    } => [
        required(&["name"]),
        rule("has(self.port) != (has(self.kind) && self.kind == 'XBackend')",
             "a Service needs a port, and an XBackend must not have one"),
    ]

    struct Header {
        /// The name of the header.
        name: String => [text(MAX_HEADER_NAME)],
        /// Its value.
        value: String => [text(MAX_HEADER_VALUE)],
    } => [required(&["name", "value"])]

    struct RateLimit {
        /// A unique name. The default is the position in the list, from 0.
        name: Option<String> => [matching(MAX_LABEL, "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")],
        /// The requests that are admitted in each period.
        requests: Option<i64> => [within(REQUESTS)],
        /// The period. The default is 1s.
        per: Option<String> => [duration_within(RATE_PERIOD)],
        /// The most requests that are admitted at once after a pause. The default is requests.
        burst: Option<i64> => [within(REQUESTS)],
        /// Requests with the same key share a budget. One that lacks the header, claim or API key is counted by its
        /// address.
        key: Option<RequestKey>,
        /// Whether each route has its own budget.
        per_route: bool,
        /// With Cluster, the default, all peers share a budget. With Peer, each has its own.
        scope: Option<String> => [one_of(&RATE_SCOPES.map(|(name, _)| name))],
        /// With Count, excess requests are counted and still admitted. The default is Enforce.
        mode: Option<String> => [one_of(&RATE_MODES.map(|(name, _)| name))],
    } => [required(&["requests"])]

    struct RateLimitResponse {
        /// The status for a request that exceeds a limit. The default is 429.
        status_code: Option<i64> => [within(ERROR_STATUS)],
        /// Whether responses have the headers X-RateLimit-* and Retry-After. The default is true.
        headers: Option<bool>,
    }

    struct RequestKey {
        /// The default is Address.
        #[serde(rename = "type")]
        kind: Option<String> => [one_of(&RATE_KEYS)],
        /// The name of the header or claim.
        name: Option<String> => [text(MAX_HEADER_NAME)],
    } => [
        rule("has(self.name) == (has(self.type) && self.type in ['Header', 'Claim'])",
             "name must be set for the types Header and Claim, and for no other"),
    ]

    struct DirectResponse {
        /// The default is 200.
        status: Option<i64> => [within(DIRECT_STATUS)],
        /// The default is text/plain; charset=utf-8.
        content_type: Option<String> => [text(MAX_TEXT)],
        /// At most 64 KiB.
        body: String => [max_length(MAX_INLINE)],
        /// Further headers of the response.
        headers: Vec<Header> => [max_items(MAX_HEADERS)],
    } => [
        rule("!has(self.status) || !(self.status in [204, 205, 304]) || !has(self.body) || self.body == ''",
             "the statuses 204, 205 and 304 must not have a body"),
    ]

    struct Compression {
        /// The default is true. Set it to false to disable the compression of a less specific policy.
        enabled: Option<bool>,
        /// The codings, the preferred one first. The default is zstd, br and gzip.
        codings: Option<Vec<String>> => [some_items(CODINGS.len()), unique(), each(one_of(&CODINGS.map(Coding::name)))],
        /// Bodies that are known to be shorter than this size are not compressed. The default is 1024.
        min_size: Option<Value> => [minimum(0), number_or("^[0-9]{1,10}([KMG]i)?$")],
        /// The media types to compress, or * for all. The default is the common text types.
        types: Option<Vec<String>> => [some_items(MAX_MEDIA_TYPES), each(text(MAX_TEXT))],
    }

    struct ErrorPage {
        /// Statuses from 400 to 599, and ranges such as 500-599.
        codes: Vec<Value> => [
            some_items(MAX_STATUSES),
            each(status_from(MIN_ERROR_STATUS)),
            each(number_or(ERROR_STATUSES)),
        ],
        /// Whether the responses of backends are replaced too, and not only meshgate's own.
        intercept_backend: bool,
        /// The header Accept chooses one. The first is the default.
        bodies: Vec<PageBody> => [some_items(MAX_PAGE_BODIES)],
        /// The backend that serves the page.
        backend_ref: Option<BackendRef>,
    } => [
        required(&["codes"]),
        rule("has(self.bodies) != has(self.backendRef)", "exactly one of bodies and backendRef must be set"),
    ]

    struct HiddenErrors {
        /// Statuses from 400 to 599, and ranges such as 500-599.
        codes: Vec<Value> => [
            some_items(MAX_STATUSES),
            each(status_from(MIN_ERROR_STATUS)),
            each(number_or(ERROR_STATUSES)),
        ],
        /// Whether the responses of backends are replaced too, and not only meshgate's own.
        intercept_backend: bool,
    } => [required(&["codes"])]

    struct PageBody {
        /// The default is text/plain; charset=utf-8.
        content_type: Option<String> => [text(MAX_TEXT)],
        /// At most 64 KiB.
        body: String => [max_length(MAX_INLINE)],
    }

    struct SessionCookie {
        /// The paths to which browsers send it.
        path: Option<String> => [matching(MAX_PATH, "^/[ -:<-~]*$")],
        /// A domain whose subdomains get it too.
        domain: Option<String> => [text(MAX_NAME)],
        /// Omit leaves the attribute out.
        same_site: Option<String> => [one_of(&CookieAttributes::SAME_SITE.map(|(name, _)| name))],
        /// The default is true for clients that use TLS.
        secure: Option<bool>,
        /// Whether a permanent cookie has Expires besides Max-Age.
        expires: Option<bool>,
    }

    struct Timeouts {
        /// From the first byte of the request to the last byte of the response.
        request: Option<String> => [duration_in_rule()],
        /// One attempt at a backend.
        backend_request: Option<String> => [duration_in_rule()],
        /// The longest time between two reads from a backend.
        idle: Option<String> => [duration()],
        /// The longest time for which a backend may take none of the request's body. The default is idle.
        send: Option<String> => [duration()],
    } => [
        rule("!has(self.request) || !has(self.backendRequest) || duration(self.request) == duration('0s') || \
              duration(self.backendRequest) <= duration(self.request)",
             "backendRequest must not be longer than request"),
    ]

    struct Retry {
        /// The most retries after the first attempt. The default is 1.
        attempts: Option<i64> => [minimum(0)],
        /// The statuses that lead to a retry.
        codes: Option<Vec<i64>> => [unique(), each(status_from(MIN_ERROR_STATUS))],
        /// The delay before the first retry.
        backoff: Option<String> => [duration()],
    }

    struct Backend {
        /// The protocol for the rule's backends, in place of the appProtocol of their ports. A GRPCRoute always uses HTTP2.
        protocol: Option<String> => [one_of(&BACKEND_PROTOCOLS.map(|(name, _)| name))],
        /// Whether backends get TLS without a check of their certificates. A BackendTLSPolicy takes precedence.
        #[serde(rename = "unverifiedTLS")]
        unverified_tls: Option<bool>,
        /// How an endpoint is chosen.
        load_balancing: Option<LoadBalancing>,
        /// The time in which an endpoint that became ready reaches its full share. 0s disables it.
        slow_start: Option<String> => [duration_within(SLOW_START)],
        /// A probe that the peer on each pod's node sends. It replaces that of a less specific policy.
        health_check: Option<HealthCheck>,
        /// Takes an endpoint out of rotation after requests to it have failed.
        ejection: Ejection,
        /// The most concurrent requests from one peer to one endpoint. 0 disables the limit.
        max_requests_per_endpoint: Option<i64> => [within(REQUESTS_PER_ENDPOINT)],
        /// The backends that get a request if its own backend cannot, in order. Each must be in the rule with weight 0.
        standby: Option<Vec<Standby>> => [max_items(MAX_STANDBYS)],
    }

    struct Standby {
        /// The kind of the backend. The default is Service.
        kind: Option<String> => [one_of(&STANDBY_KINDS)],
        /// The name of the backend.
        name: String => [text(MAX_NAME)],
        /// The namespace of the backend. It is needed only if a rule has this name in several namespaces.
        namespace: Option<String> => [text(MAX_LABEL)],
    } => [required(&["name"])]

    struct LoadBalancing {
        /// The algorithm.
        #[serde(rename = "type")]
        kind: Option<String> => [one_of(&BALANCING_TYPES)],
        /// Requests with the same key go to the same endpoint.
        hash_key: Option<HashKey>,
    } => [
        required(&["type"]),
        rule("has(self.hashKey) == (self.type == 'ConsistentHash')",
             "hashKey must be set for the type ConsistentHash, and for no other"),
    ]

    struct HashKey {
        /// The part of the request that is hashed.
        #[serde(rename = "type")]
        kind: Option<String> => [one_of(&HASH_KEYS.map(|(name, _)| name))],
        /// The name of the header, cookie or query parameter.
        name: Option<String> => [matching(MAX_TEXT, "^[-A-Za-z0-9_.]+$")],
    } => [
        required(&["type"]),
        rule("has(self.name) == (self.type in ['Header', 'Cookie', 'Query'])",
             "name must be set for the types Header, Cookie and Query, and for no other"),
    ]

    struct HealthCheck {
        /// The default is true.
        enabled: Option<bool>,
        /// The path of a GET request, or /grpc.health.v1.Health/Check for a gRPC health check. Without it, the probe only
        /// opens a connection.
        path: Option<String> => [matching(MAX_PATH, r"^/([^/\\#\s][^\\#\s]*)?$")],
        /// The Host of that request. The default is the endpoint's address.
        host: Option<String> => [text(MAX_HOST)],
        /// The statuses and ranges that count as healthy. The default is 200-399.
        statuses: Option<Vec<Value>> => [
            some_items(MAX_STATUSES),
            each(status_from(MIN_STATUS)),
            each(number_or("^[2-5][0-9]{2}(-[2-5][0-9]{2})?$")),
        ],
        /// The time between two probes. The default is 5s.
        interval: Option<String> => [duration_within(HEALTH_INTERVAL)],
        /// The time allowed for a probe. The default is 2s, or interval if that is shorter.
        timeout: Option<String> => [duration_in_rule()],
        /// The consecutive failures that make an endpoint unhealthy. The default is 2.
        unhealthy_threshold: Option<i64> => [within(HEALTH_THRESHOLD)],
        /// The consecutive successes that make it healthy again. The default is 1.
        healthy_threshold: Option<i64> => [within(HEALTH_THRESHOLD)],
    } => [
        rule("has(self.path) || !has(self.host) && !has(self.statuses)", "host and statuses need path"),
        rule("!has(self.timeout) || duration(self.timeout) > duration('0s') && duration(self.timeout) <= \
              (has(self.interval) ? duration(self.interval) : duration('5s'))",
             "timeout must be more than 0s, and not longer than interval"),
    ]

    struct Ejection {
        /// The failures after which an endpoint is ejected. 0 disables ejection. The default is 5.
        consecutive_failures: Option<i64> => [within(EJECTION_FAILURES)],
        /// The length of a first ejection. The default is 10s.
        duration: Option<String> => [duration_within(EJECTION_TIME)],
        /// The largest share of the endpoints that is ejected at once. The default is 50.
        max_percent: Option<i64> => [within(PERCENT)],
    }
}
