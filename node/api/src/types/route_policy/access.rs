//! The `targetSelectors`, `exemptions` and `externalAuth` of a RoutePolicy, with their bounds.

use std::collections::BTreeMap;

use super::*;

pub(crate) const MAX_EXEMPTIONS: usize = 32;
/// The most hosts, paths or methods of one exemption, and the most expressions or values in a selector.
pub(crate) const MAX_CONDITIONS: usize = 32;
pub(crate) const PATH_TYPES: [&str; 2] = ["PathPrefix", "Exact"];
pub(crate) const AUTH_PROTOCOLS: [&str; 4] = ["ForwardAuth", "IngressNginx", "HTTP", "GRPC"];
pub(crate) const AUTH_CACHE_TIME: [&str; 2] = ["1s", "1h"];

#[cfg(test)]
pub(super) fn access_fields() -> Vec<&'static str> {
    AccessMethod::FIELDS.iter().map(|(field, _)| *field).collect()
}

crd_structs! {
    struct TargetSelector {
        /// The kind of the selected objects.
        kind: Option<String> => [one_of(&TARGET_KINDS.map(ObjectKind::name))],
        /// Labels that an object must have. Without any condition, all objects of the kind are selected.
        match_labels: BTreeMap<String, String>,
        /// Further conditions on labels, as in any label selector.
        match_expressions: Vec<LabelExpression> => [max_items(MAX_CONDITIONS)],
    } => [required(&["kind"])]

    struct LabelExpression {
        /// The name of the label.
        key: String => [text(MAX_URL)],
        /// How the label is compared.
        operator: String => [one_of(&["In", "NotIn", "Exists", "DoesNotExist"])],
        /// The values for In and NotIn.
        values: Vec<String> => [max_items(MAX_CONDITIONS), each(max_length(MAX_LABEL))],
    } => [required(&["key", "operator"])]

    struct Exemption {
        /// The request's host must be one of these. A name may start with *. for all subdomains.
        hosts: Option<Vec<String>> => [some_items(MAX_CONDITIONS), each(hostname())],
        /// The request's path must match one of these, in every way in which a backend may read it.
        paths: Option<Vec<ExemptPath>> => [some_items(MAX_CONDITIONS)],
        /// The request's method must be one of these.
        methods: Option<Vec<String>> => [some_items(MAX_CONDITIONS), each(matching(MAX_LABEL, "^[A-Z]+$"))],
    } => [rule("has(self.hosts) || has(self.paths) || has(self.methods)", "hosts, paths or methods must be set")]

    struct ExemptPath {
        /// The default is PathPrefix, which matches whole segments.
        #[serde(rename = "type")]
        kind: Option<String> => [one_of(&PATH_TYPES)],
        /// The path or prefix.
        value: String => [matching(MAX_PATH, "^/")],
    } => [required(&["value"])]

    struct ExternalAuth {
        /// The authorization service.
        backend_ref: BackendRef,
        /// With ForwardAuth, the default, the service gets a GET for path with the client's headers and the original URL,
        /// and any 2xx admits the request. IngressNginx takes the same fields, and works like the annotation auth-url.
        /// HTTP and GRPC work as in the Gateway API's ExternalAuth filter.
        protocol: Option<String> => [one_of(&AUTH_PROTOCOLS)],
        /// With ForwardAuth, the path and query to request; the default is /. With HTTP, a prefix for the request's path.
        path: Option<String> => [matching(MAX_PATH, "^/")],
        /// With ForwardAuth, the Host that the service gets. The default is the request's.
        host: Option<String> => [text(MAX_HOST)],
        /// With HTTP, the headers that the service gets besides Authorization. With GRPC, the only ones that it gets.
        request_headers: Vec<String> => [max_items(MAX_HEADERS), each(text(MAX_HEADER_NAME))],
        /// The headers of the service's response that the backend gets. Clients cannot set them. A name that ends with *
        /// stands for all that begin with the rest. With GRPC, the service may also set others.
        response_headers: Vec<String> => [max_items(MAX_HEADERS), each(text(MAX_HEADER_NAME))],
        /// With HTTP and GRPC, the service gets request bodies up to this size, at most 1Mi. Larger requests get 413.
        max_body_size: Option<Value> => [minimum(1), number_or("^[1-9][0-9]{0,9}([KMG]i)?$")],
        /// With ForwardAuth, where the client is redirected if the service responds with 401. It may have the variables
        /// $scheme, $host, $http_host, $request_uri and $escaped_request_uri.
        #[serde(rename = "signInURL")]
        sign_in_url: Option<String> => [text(MAX_URL)],
        /// With ForwardAuth, further headers that the service gets.
        set_headers: Vec<TemplatedHeader> => [max_items(MAX_HEADERS)],
        /// With ForwardAuth, whether the service's cookies are also set on the backend's errors, and with IngressNginx on
        /// refusals too. The default is true, and false with IngressNginx.
        cookies_on_errors: Option<bool>,
        /// With ForwardAuth, reuses the service's consent on each peer.
        cache: Option<AuthCache>,
    } => [required(&["backendRef"])]

    struct AuthCache {
        /// How long a response is reused, unless its Cache-Control allows less.
        ttl: Option<String> => [duration_within(AUTH_CACHE_TIME)],
        /// The headers that identify a client, besides its address. The default is Authorization and Cookie.
        headers: Option<Vec<String>> => [some_items(MAX_HEADERS), each(matching(MAX_HEADER_NAME, "^[-A-Za-z0-9]+$"))],
        /// Whether a response also counts for the other paths and methods of the same rule and host.
        any_request: bool,
    } => [required(&["ttl"])]
}
