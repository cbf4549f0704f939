//! meshgate's RoutePolicy. A field of the type [`Value`] is a number or a string.

use serde_json::Value;

use super::{BackendObjectReference, HttpHeader, LocalReference, internal_structs};

internal_structs! {
    struct RoutePolicy {
        spec: RoutePolicySpec,
    }

    struct RoutePolicySpec {
        target_refs: Vec<Target>,
        addresses: Option<Addresses>,
        max_body_size: Option<Value>,
        basic_auth: Option<BasicAuth>,
        api_keys: Option<ApiKeys>,
        jwt: Option<Jwt>,
        oidc: Option<Oidc>,
        rate_limits: Vec<RateLimit>,
        direct_response: Option<DirectResponse>,
        compression: Option<Compression>,
        error_pages: Vec<ErrorPage>,
        timeouts: Timeouts,
        retry: Retry,
        response_headers: ResponseHeaders,
        backend: Backend,
    }

    struct Target {
        group: Option<String>,
        kind: Option<String>,
        name: String,
        section_name: Option<String>,
    }

    struct Addresses {
        allow: Vec<String>,
        deny: Vec<String>,
    }

    struct SecretRef {
        name: String,
        namespace: Option<String>,
    }

    struct SecretKeyRef {
        name: String,
        namespace: Option<String>,
        key: Option<String>,
    }

    struct BasicAuth {
        secret_ref: SecretRef,
        realm: Option<String>,
    }

    struct ApiKeys {
        secret_refs: Vec<SecretRef>,
        from: Option<Vec<CredentialSource>>,
        client_header: Option<String>,
    }

    struct CredentialSource {
        header: Option<String>,
        prefix: Option<String>,
        cookie: Option<String>,
        query: Option<String>,
    }

    struct Jwt {
        providers: Vec<JwtProvider>,
        from: Option<Vec<CredentialSource>>,
        optional: bool,
        forward_token: Option<bool>,
        require: Vec<ClaimRequirement>,
        claims_to_headers: Vec<ClaimHeader>,
    }

    struct JwtProvider {
        issuer: String,
        audiences: Vec<String>,
        jwks: Option<Jwks>,
        backend_ref: Option<BackendObjectReference>,
        ca_certificate_refs: Vec<LocalReference>,
    }

    struct Jwks {
        url: Option<String>,
        inline: Option<String>,
    }

    struct ClaimRequirement {
        claim: String,
        values: Option<Vec<String>>,
    }

    struct ClaimHeader {
        claim: String,
        header: String,
    }

    struct Oidc {
        issuer: String,
        backend_ref: Option<BackendObjectReference>,
        ca_certificate_refs: Vec<LocalReference>,
        #[serde(rename = "clientID")]
        client_id: String,
        client_secret_ref: Option<SecretKeyRef>,
        scopes: Option<Vec<String>>,
        callback_path: Option<String>,
        logout_path: Option<String>,
        after_logout_path: Option<String>,
        cookie_domain: Option<String>,
        session_lifetime: Option<String>,
        forward_access_token: bool,
        require: Vec<ClaimRequirement>,
        claims_to_headers: Vec<ClaimHeader>,
    }

    struct RateLimit {
        name: Option<String>,
        requests: Option<i64>,
        per: Option<String>,
        burst: Option<i64>,
        key: Option<RequestKey>,
        per_route: bool,
        scope: Option<String>,
        mode: Option<String>,
    }

    /// The key of a rate limit or of consistent hashing.
    struct RequestKey {
        #[serde(rename = "type")]
        kind: Option<String>,
        name: Option<String>,
    }

    struct DirectResponse {
        status: Option<i64>,
        content_type: Option<String>,
        body: String,
        headers: Vec<HttpHeader>,
    }

    struct Compression {
        enabled: Option<bool>,
        codings: Option<Vec<String>>,
        min_size: Option<Value>,
        types: Option<Vec<String>>,
    }

    struct ErrorPage {
        codes: Vec<Value>,
        intercept_backend: bool,
        bodies: Vec<PageBody>,
        backend_ref: Option<BackendObjectReference>,
    }

    struct PageBody {
        content_type: Option<String>,
        body: String,
    }

    struct Timeouts {
        request: Option<String>,
        backend_request: Option<String>,
        idle: Option<String>,
    }

    struct Retry {
        attempts: Option<i64>,
        codes: Option<Vec<i64>>,
        backoff: Option<String>,
    }

    struct ResponseHeaders {
        set: Vec<HttpHeader>,
        remove: Vec<String>,
    }

    struct Backend {
        load_balancing: Option<LoadBalancing>,
        slow_start: Option<String>,
        health_check: Option<HealthCheck>,
        ejection: Ejection,
        max_requests_per_endpoint: Option<i64>,
    }

    struct LoadBalancing {
        #[serde(rename = "type")]
        kind: Option<String>,
        hash_key: Option<RequestKey>,
    }

    struct HealthCheck {
        enabled: Option<bool>,
        path: Option<String>,
        host: Option<String>,
        statuses: Option<Vec<Value>>,
        interval: Option<String>,
        timeout: Option<String>,
        unhealthy_threshold: Option<i64>,
        healthy_threshold: Option<i64>,
    }

    struct Ejection {
        consecutive_failures: Option<i64>,
        duration: Option<String>,
        max_percent: Option<i64>,
    }
}
