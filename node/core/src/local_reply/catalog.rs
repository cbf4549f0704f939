//! The status, reason and text of each local reply.

use http::StatusCode;

use super::LocalReply;

/// A RoutePolicy responded in place of a backend.
pub const DIRECT_RESPONSE: &str = "direct_response";

/// The endpoint picker of an InferencePool responded in place of a pod.
pub const PICKER_RESPONSE: &str = "picker_response";

/// An endpoint picker has failed before any pod got the request.
pub const PICKER_UNAVAILABLE: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "picker_unavailable",
    "the endpoint picker of the InferencePool has failed; the request was not sent, so it is safe to retry",
);

/// An endpoint picker has failed while a pod had the request.
pub const PICKER_BROKEN: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "picker_broken",
    "the endpoint picker of the InferencePool failed; a model server may have received the request, so retry only if \
     the request is idempotent",
);

/// TLS to a pod failed.
pub const UPSTREAM_TLS_FAILED: &str = "upstream_tls_failed";

/// The peer is near its memory limit, and sheds new work.
pub const LOW_MEMORY: &str = "low_memory";

const fn unauthorized(reason: &'static str, text: &'static str) -> LocalReply {
    LocalReply::error(StatusCode::UNAUTHORIZED, reason, text)
}

/// The client's address is outside the route's allowed ranges, or inside its denied ranges.
pub const CLIENT_DENIED: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    "client_denied",
    "the route does not allow requests from this client address; check the route's source ranges, and that any proxies \
     in front of the gateway are in trustedProxies",
);

/// The client exceeded the route's rate or concurrency limit.
pub const CLIENT_LIMITED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "client_limited",
    "this client exceeded the route's rate or concurrency limit; nothing was sent to the backend, so it is safe to \
     retry shortly",
);

/// The external authentication service returned 403.
pub const AUTH_DENIED: LocalReply =
    LocalReply::error(StatusCode::FORBIDDEN, "auth_denied", "the route's authorization service denied this request");

/// The external authentication service is unreachable or returned an unexpected status.
pub const AUTH_FAILED: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "auth_failed",
    "the route's authorization service is unreachable or returned a status other than 2xx, 401 or 403; check the \
     route's auth-url; nothing was sent to the backend",
);

/// Too many requests are waiting for a password check.
pub const PASSWORDS_BUSY: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "passwords_busy",
    "too many password checks are in progress; nothing was sent to the backend, so it is safe to retry shortly",
);

/// The request body exceeds the route's size limit.
pub const BODY_TOO_LARGE: LocalReply = LocalReply::error(
    StatusCode::PAYLOAD_TOO_LARGE,
    "body_too_large",
    "the request body is larger than the route allows; check its proxy-body-size or the maxBodySize and defaultMaxBodySize of its policies",
);

/// The rule cannot be served as configured.
pub const RULE_BROKEN: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "rule_broken",
    "the matching route rule cannot be served as configured; check the route's status",
);

/// The backend that was chosen by weight does not resolve.
pub const BACKEND_INVALID: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "backend_invalid",
    "the route refers to a backend that does not resolve; check ResolvedRefs in the route's status",
);

/// The backend requires TLS, but no usable TLS configuration exists.
pub const BACKEND_UNTRUSTED: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "backend_untrusted",
    "the backend requires TLS, but its CA certificates or the Gateway's client certificate are unavailable; check the \
     BackendTLSPolicy's status; nothing was sent to the backend",
);

/// No backend has a weight above zero.
pub const NO_BACKEND: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "no_backend",
    "the matching route rule has no backend with a weight above zero; check the route's backendRefs",
);

/// The Service has no endpoint that may be picked.
pub const NO_ENDPOINTS: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "no_endpoints",
    "the backend Service has no ready endpoint; nothing was sent to the backend, so it is safe to retry",
);

/// The request has waited for an endpoint for as long as the Service allows.
pub const WAIT_EXPIRED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "wait_expired",
    "no endpoint accepted the request within the Service's wait-for-endpoints; it was not sent, so it is safe to retry",
);

/// DNS has no address for a backend outside the cluster.
pub const UNRESOLVED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "unresolved",
    "DNS has no address for the backend's host; check the Service's externalName; nothing was sent to the backend, so \
     it is safe to retry",
);

/// All addresses of a backend outside the cluster are refused.
pub const ADDRESS_REFUSED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "address_refused",
    "the backend's host has no address that the gateway may use; check the gateway's log and externalBackends in the \
     parameters of the class; nothing was sent to the backend",
);

/// The rule replaces this error with a page, but no backend can serve one.
pub const NO_ERROR_PAGE: LocalReply = LocalReply::error(
    StatusCode::NOT_FOUND,
    "no_error_page",
    "the request failed with a status in the route's hideErrors, or in its custom-http-errors while no default backend has \
     a ready endpoint to serve the page; the backend may have received the request",
);

/// Every endpoint is at its limit of concurrent requests.
pub const OVERLOADED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "overloaded",
    "every endpoint of the backend Service is at its maxRequestsPerEndpoint limit; nothing was sent to the backend, so \
     it is safe to retry shortly",
);

/// This peer or the endpoints' peers cannot open more connections or streams.
pub const PEER_OVERLOADED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "overloaded",
    "the gateway is at its limit of connections to backends; nothing was sent to the backend, so it is safe to retry \
     shortly",
);

/// Every endpoint that was tried refused before any byte was sent.
pub const ALL_REFUSED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "endpoints_refused",
    "no endpoint of the backend Service accepted the request; nothing was sent to the backend, so it is safe to retry",
);

/// The TLS handshake failed with an endpoint, and no other accepted the request.
pub const TLS_FAILED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    UPSTREAM_TLS_FAILED,
    "the TLS handshake with the backend failed; check that it speaks TLS and that its certificate matches the \
     BackendTLSPolicy, if it has one; nothing was sent to the backend",
);

/// TLS to the backend failed after the request was sent.
pub const TLS_BROKEN: LocalReply = LocalReply::error(
    StatusCode::BAD_GATEWAY,
    UPSTREAM_TLS_FAILED,
    "TLS to the backend failed after the handshake; check whether it requires a client certificate; it may have \
     received the request, so retry only if the request is idempotent",
);

/// A listener filter has exempted the request, and its route rewrites it to a path that is not exempt.
pub const NOT_EXEMPT: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    "not_exempt",
    "the exemption does not cover the route, or the path that the route rewrites the request to",
);

/// The request has matched its rule by a header whose verified value is different.
pub const HEADER_UNVERIFIED: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    "header_unverified",
    "a header of the request does not have its verified value",
);

/// The method is TRACE, which the class or a policy refuses.
pub const TRACE_DENIED: LocalReply =
    LocalReply::error(StatusCode::METHOD_NOT_ALLOWED, "trace_denied", "the method TRACE is not allowed");

/// A request body of unknown length cannot be buffered.
pub const BUFFER_FULL: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "buffer_full",
    "the gateway has no room to buffer the request body; nothing was sent to the backend, so retry, or send a \
     Content-Length",
);

/// A backend's `X-Accel-Redirect` cannot be followed.
pub const ACCEL_REDIRECT_INVALID: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "accel_redirect_invalid",
    "the backend's X-Accel-Redirect is not a valid path, or leads in a cycle",
);

/// The client aborted its request body. This is not a backend failure.
pub const CLIENT_BROKEN: LocalReply = LocalReply {
    status: StatusCode::BAD_REQUEST,
    reason: "client_broken",
    location: None,
    close: true,
    headers: None,
    body: None,
    text: "the request body was aborted or is not valid HTTP; the backend may have received part of it",
};

/// The request timed out before the client had sent its whole body. This is not a backend failure.
pub const CLIENT_SLOW: LocalReply = LocalReply {
    status: StatusCode::REQUEST_TIMEOUT,
    reason: "client_slow",
    location: None,
    close: true,
    headers: None,
    body: None,
    text: "timed out waiting for the request body; the backend may have received part of it",
};

/// The connection to the backend failed before a response arrived.
pub const UPSTREAM_BROKEN: LocalReply = LocalReply::error(
    StatusCode::BAD_GATEWAY,
    "upstream_broken",
    "the connection to the backend failed before it responded; it may have received the request, so retry only if the \
     request is idempotent",
);

/// The backend's response is invalid and must not be forwarded.
pub const RESPONSE_REFUSED: LocalReply = LocalReply::error(
    StatusCode::BAD_GATEWAY,
    "response_refused",
    "the backend received the request, but its response is malformed (not valid HTTP) or has too large a head",
);

/// The backend did not switch to the requested protocol.
pub const UPGRADE_REFUSED: LocalReply = LocalReply::error(
    StatusCode::BAD_GATEWAY,
    "upgrade_refused",
    "the backend did not switch to the requested protocol; an h2c backend must allow extended CONNECT (RFC 8441)",
);

/// The backend did not respond in time.
pub const TIMEOUT: LocalReply = LocalReply::error(
    StatusCode::GATEWAY_TIMEOUT,
    "timeout",
    "the backend did not respond in time; it may have received the request, so retry only if the request is idempotent",
);

/// A blocklist of the Gateway has the client.
pub const CLIENT_BLOCKED: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    "client_blocked",
    "this gateway blocks the client's address, user agent or referer; check its blocklists",
);

/// The request exceeds a rate limit of a RoutePolicy.
pub const RATE_LIMITED: LocalReply = LocalReply::error(
    StatusCode::TOO_MANY_REQUESTS,
    "rate_limited",
    "this request exceeds a rate limit of the route; nothing was sent to the backend, so it is safe to retry later",
);

/// The client presented no certificate.
pub const CERTIFICATE_MISSING: LocalReply = LocalReply::error(
    StatusCode::BAD_REQUEST,
    "client_certificate_missing",
    "this host requires a client certificate; connect with TLS, send the host as the server name, and present one",
);

/// The client's certificate is not valid.
pub const CERTIFICATE_INVALID: LocalReply = LocalReply::error(
    StatusCode::BAD_REQUEST,
    "client_certificate_invalid",
    "the client certificate is expired, revoked, or not issued by a CA that this host trusts",
);

/// The subject of the client's certificate is not allowed.
pub const CERTIFICATE_DENIED: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    "client_certificate_denied",
    "this host admits only client certificates with certain subjects",
);

/// The service of an `ExternalAuth` filter failed.
pub const AUTH_SERVICE_FAILED: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "auth_failed",
    "the authorization service is unreachable or failed; check the backendRef and protocol of the ExternalAuth filter; \
     nothing was sent to the backend",
);

/// The service of an `ExternalAuth` filter is too slow.
pub const AUTH_TIMEOUT: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "auth_timeout",
    "the authorization service of the ExternalAuth filter did not respond in time; nothing was sent to the backend",
);

/// The body is too large to be sent to an authorization service.
pub const AUTH_BODY_TOO_LARGE: LocalReply = LocalReply::error(
    StatusCode::PAYLOAD_TOO_LARGE,
    "body_too_large",
    "the request body is larger than the authorization service may get (forwardBody.maxSize or externalAuth.maxBodySize)",
);

/// The request has no API key.
pub const API_KEY_MISSING: LocalReply =
    LocalReply::error(StatusCode::UNAUTHORIZED, "api_key_missing", "this route requires an API key; send one");

/// The API key is unknown or repeated.
pub const API_KEY_INVALID: LocalReply = LocalReply::error(
    StatusCode::UNAUTHORIZED,
    "api_key_invalid",
    "the API key is unknown or was sent more than once; send one valid key",
);

/// A required claim does not match.
pub const CLAIMS_DENIED: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    "claims_denied",
    "the client is authenticated, but lacks a claim that this route requires; check `require` in the RoutePolicy",
);

/// The issuer's keys were never fetched.
pub const KEYS_UNAVAILABLE: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "keys_unavailable",
    "the gateway has not been able to fetch the identity provider's keys and endpoints; check the RoutePolicy's status; \
     nothing was sent to the backend",
);

/// Too many requests wait for the issuer's keys.
pub const KEYS_BUSY: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "keys_busy",
    "too many requests are waiting for the identity provider's keys; nothing was sent to the backend, so it is safe to \
     retry shortly",
);

/// The request has no token.
pub const JWT_MISSING: LocalReply = unauthorized("jwt_missing", "this route requires a token; send one");

/// The token is too large.
pub const JWT_TOO_LARGE: LocalReply =
    unauthorized("jwt_too_large", "the token is larger than 16 KiB; request one with fewer claims");

/// The token cannot be parsed, or is repeated.
pub const JWT_MALFORMED: LocalReply =
    unauthorized("jwt_malformed", "send exactly one signed JSON Web Token in compact form");

/// The token has no signature.
pub const JWT_UNSIGNED: LocalReply = unauthorized("jwt_unsigned", "the token is not signed; send a signed one");

/// The token has an algorithm that its key does not.
pub const JWT_WRONG_ALGORITHM: LocalReply =
    unauthorized("jwt_wrong_algorithm", "the token's algorithm is not supported, or is not that of the issuer's key");

/// The token is from another issuer.
pub const JWT_WRONG_ISSUER: LocalReply =
    unauthorized("jwt_wrong_issuer", "this route does not accept the token's issuer; check its `iss`");

/// The token is for another audience.
pub const JWT_WRONG_AUDIENCE: LocalReply =
    unauthorized("jwt_wrong_audience", "the token is for another audience; check its `aud`");

/// The token has expired.
pub const JWT_EXPIRED: LocalReply = unauthorized("jwt_expired", "the token has expired; request a new one");

/// The token is not valid yet.
pub const JWT_NOT_YET_VALID: LocalReply =
    unauthorized("jwt_not_yet_valid", "the token is not valid yet; check its `nbf`");

/// The token names a key that the issuer does not have.
pub const JWT_UNKNOWN_KEY: LocalReply =
    unauthorized("jwt_unknown_key", "none of the issuer's keys signed the token; request a new one");

/// The token has a wrong signature.
pub const JWT_BAD_SIGNATURE: LocalReply =
    unauthorized("jwt_bad_signature", "the token's signature is wrong; request a new one");

/// The client has no session, and cannot follow a redirect to a login form.
pub const LOGIN_REQUIRED: LocalReply = LocalReply::error(
    StatusCode::UNAUTHORIZED,
    "login_required",
    "this route requires a login; open the page in a browser to log in",
);

/// The state of a callback is not valid.
pub const LOGIN_STATE_INVALID: LocalReply = LocalReply::error(
    StatusCode::BAD_REQUEST,
    "login_state_invalid",
    "this callback does not belong to a login that began on this host; open the page again to log in",
);

/// A callback lacks the cookie of its login.
pub const LOGIN_COOKIE_MISSING: LocalReply = LocalReply::error(
    StatusCode::BAD_REQUEST,
    "login_cookie_missing",
    "this login began in another browser, or the browser blocks cookies; open the page again to log in",
);

/// A callback is used again.
pub const LOGIN_REPLAYED: LocalReply = LocalReply::error(
    StatusCode::BAD_REQUEST,
    "login_replayed",
    "this callback has already been used; open the page again",
);

/// The identity provider refused the user.
pub const LOGIN_DENIED: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    "login_denied",
    "the identity provider refused the login or its code; open the page again, and check the provider's log if this \
     happens again",
);

/// The identity provider refused the gateway.
pub const LOGIN_CLIENT_REJECTED: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "login_client_rejected",
    "the identity provider does not accept the gateway as a client; check clientID and clientSecretRef in the \
     RoutePolicy",
);

/// The identity provider's tokens cannot be used.
pub const LOGIN_TOKEN_INVALID: LocalReply = LocalReply::error(
    StatusCode::BAD_GATEWAY,
    "login_token_invalid",
    "the identity provider's tokens are missing or invalid; check the gateway's log",
);

/// The identity provider failed.
pub const LOGIN_PROVIDER_FAILED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "login_provider_failed",
    "the identity provider is unreachable, slow or failing; check the gateway's log; nothing was sent to the backend, so \
     it is safe to retry",
);

/// Too many requests wait for the identity provider.
pub const LOGIN_BUSY: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "login_busy",
    "too many requests are waiting for the identity provider; nothing was sent to the backend, so it is safe to retry \
     shortly",
);

/// The session is too large.
pub const LOGIN_TOO_LARGE: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "login_too_large",
    "the session does not fit into cookies; use fewer claims in the RoutePolicy, turn off forwardAccessToken, or raise \
     maxHeaderBytes",
);

/// The redirect to the identity provider, without its `Location`.
pub const LOGIN_STARTED: LocalReply = LocalReply::error(StatusCode::FOUND, "login_started", "");

/// The redirect back to the page after a login, without its `Location`.
pub const LOGIN_COMPLETED: LocalReply = LocalReply::error(StatusCode::FOUND, "login_completed", "");

/// The redirect back to the page after a login that took too long, without its `Location`.
pub const LOGIN_EXPIRED: LocalReply = LocalReply::error(StatusCode::FOUND, "login_expired", "");

/// The redirect back to the page after a callback that was repeated or came too late, without its `Location`.
pub const LOGIN_RESTARTED: LocalReply = LocalReply::error(StatusCode::FOUND, "login_restarted", "");

/// A request through another route does not match the restricted routes of its Service.
pub const SERVICE_RESTRICTED: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    "service_restricted",
    "the routes of the destination's Service restrict access, and none of them leads this request to these pods; check \
     `meshctl explain --backend`",
);

/// The redirect after a logout, without its `Location`.
pub const LOGOUT: LocalReply = LocalReply::error(StatusCode::FOUND, "logout", "");
