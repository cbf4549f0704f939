//! What a check reads, and what it returns.

use std::net::IpAddr;
use std::sync::Arc;

use http::{StatusCode, request};

use super::identity::HeaderOwner;
use crate::credential::{Credential, Reserved};
use crate::evaluate;
use crate::local_reply::LocalReply;
use crate::sanitize::Canonical;
use crate::snapshot::{
    ApiKeys, BasicAuth, ClaimRule, ClientCertificateCheck, ClientLimits, ExternalAuth, Filter, Jwt, Oidc, RateLimit,
    ResponseDefaults,
};

/// A request as checks see it.
pub trait Request {
    /// The sanitized head, with the changes of earlier steps.
    fn parts(&self) -> &request::Parts;
    /// The normalized host, path and query, before any rewrite.
    fn canonical(&self) -> &Canonical;
    /// The client's address, as reported by trusted proxies. Only `explain` may not know it.
    fn client(&self) -> Option<IpAddr>;
    /// Whether this peer terminates the client's TLS.
    fn has_tls(&self) -> bool;
    /// Whether the client uses TLS, which a trusted proxy may have terminated.
    fn is_secure(&self) -> bool;
    /// Whether its Gateway has an HTTPS listener for its host. A caller that cannot tell gets the redirect to HTTPS.
    fn has_https_listener(&self) -> bool {
        true
    }
    /// Whether the client has dialled a Service, and not a Gateway.
    fn is_from_mesh(&self) -> bool;
    /// The port that the client dialled.
    fn public_port(&self) -> u16;
    /// The length that the client declared for its body, or 0.
    fn declared_length(&self) -> u64;
    /// The result of its request rules.
    fn evaluated_rules(&self) -> Option<&evaluate::Plan<'_>>;
    /// Whether a [`Need::OptionalPassword`] was right.
    fn has_valid_password(&self) -> bool;
}

/// The result of a check: the request passes (`None`), needs something, or ends with a reply.
pub type Outcome<'t> = Result<Option<Need<'t>>, LocalReply>;

/// What must be done before the next step, because it takes state, I/O or a change to the request.
///
/// A caller that does not know a need must deny the request.
#[non_exhaustive]
pub enum Need<'t> {
    /// The client's address is unknown, and decides whether the request gets this reply.
    Address {
        /// The reply.
        refusal: Box<LocalReply>,
        /// When the client gets it.
        condition: &'static str,
    },
    /// Evaluate the Gateway's AuthorizationPolicies, at the [first checkpoint](super::Checkpoint::first).
    Authorization,
    /// Evaluate the Gateway's AuthorizationPolicies again, with the identity headers that were just verified.
    Reauthorization(HeaderOwner),
    /// Check that the rule's match [holds for the verified headers](crate::table::Matched::holds_for_verified).
    VerifiedMatch,
    /// Verify the client's certificate, if it has one, and report the result in headers.
    ClientCertificate(&'t ClientCertificateCheck),
    /// Count the request against its client's limits, and refuse an excess with this status.
    ClientBudget(&'t ClientLimits, StatusCode),
    /// Count the request against a rate limit.
    RateBudget(&'t RateLimit),
    /// Verify the password, and put the user's name into this header, if any.
    Password(&'t BasicAuth, Option<&'t str>),
    /// Verify the password, and go on even if it is wrong: an authorization service may still admit the client.
    OptionalPassword(&'t BasicAuth),
    /// Look up an API key.
    ApiKey(&'t Arc<ApiKeys>, Credential),
    /// Verify a token and its claims.
    Token(&'t Arc<Jwt>, Credential, &'t [ClaimRule]),
    /// Check the claims that an earlier step has verified.
    Claims(&'t [ClaimRule]),
    /// Remove the headers that an ACME server does not send. The client is admitted without authentication.
    Challenge,
    /// Verify the session in the request's cookies.
    Session {
        /// The login.
        login: &'t Arc<Oidc>,
        /// Whether a client without a valid session is sent to log in. Otherwise it gets 401.
        starts_login: bool,
    },
    /// Send the browser to the identity provider.
    Login(&'t Arc<Oidc>),
    /// End the session.
    Logout(&'t Arc<Oidc>),
    /// Ask an authorization service.
    Subrequest(&'t ExternalAuth),
    /// Ask an authorization service at a fixed path, and pass its denial on to the client.
    ForwardAuth(&'t ExternalAuth),
    /// Remove the headers that only this authorization service may set. The client is admitted without it.
    SkipSubrequest(&'t ExternalAuth),
    /// Remove a filter's identity headers, and withhold its credentials from everything but access filters.
    Reserve(Reserved<'t>),
    /// Remove the withheld credentials.
    RemoveCredentials,
    /// Give the request an ID.
    RequestId,
    /// Set the request headers that ingress-nginx sets.
    IngressHeaders,
    /// Set the response headers of the rule's policies.
    PolicyHeaders(&'t ResponseDefaults),
    /// Set the headers that request rules have for the backend.
    RuleHeaders,
    /// Make a filter's changes to the request, to its response or to how it is forwarded.
    Apply(&'t Filter),
    /// [Restore](crate::table::Table::restore_underscore_headers) the headers with `_` in their name.
    UnderscoreHeaders,
}
