//! The JWT filter: admits requests with a valid token, and passes its claims to the backend.
//!
//! A token that this thread has seen costs one hash and one lookup. A token with an unknown key waits while the leader
//! fetches the issuer's keys again.

pub(super) mod credential;

use std::sync::Arc;

use http::{HeaderValue, StatusCode, header};
use meshgate_core::snapshot::{ClaimRules, Jwt, JwtKeys, Key};
use meshgate_identity::jwt::{Claims, MAX_TOKEN_BYTES, Token, TokenError};

use self::credential::Repeated;
use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::LocalReply;
use crate::proxy::state::authentication::{Event, VerifiedToken, Verifier, unix_time};

const CLAIMS_DENIED: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    "claims_denied",
    "the client is authenticated, but lacks a claim that this route requires; check `require` in the RoutePolicy",
);

pub(super) const KEYS_UNAVAILABLE: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "keys_unavailable",
    "the gateway has not been able to fetch the identity provider's keys and endpoints; check the RoutePolicy's status; \
     nothing was sent to the backend",
);

pub(super) const KEYS_BUSY: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "keys_busy",
    "too many requests are waiting for the identity provider's keys; nothing was sent to the backend, so it is safe to \
     retry shortly",
);

pub(super) async fn apply(jwt: &Arc<Jwt>, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    remove_forged(&jwt.claims, request);
    let verified = authenticate(jwt, request).await;
    // Also after a refusal, because a backend may serve the error page.
    if !jwt.forward_token {
        credential::remove(&jwt.from, request);
    }
    match verified? {
        Some(token) => admit(&token, request),
        None if jwt.optional => Ok(()),
        None => Err(challenge("jwt_missing", "this route requires a token; send one", "Bearer")),
    }
}

/// Removes the client's claim headers, and a token that is not forwarded, from a request that was not checked.
pub(super) fn remove_unverified(jwt: &Jwt, request: &mut FilteredRequest<'_>) {
    remove_forged(&jwt.claims, request);
    if !jwt.forward_token {
        credential::remove(&jwt.from, request);
    }
}

/// Removes the client's versions of the headers that carry claims.
pub(super) fn remove_forged(rules: &ClaimRules, request: &mut FilteredRequest<'_>) {
    rules.to_headers.iter().for_each(|(_, name)| credential::remove_forged(name, request));
}

/// Enforces the rules on verified claims, and makes the claims known to the backend and to later filters.
pub(super) fn admit(token: &VerifiedToken, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    if !token.is_permitted {
        return Err(CLAIMS_DENIED);
    }
    for (name, value) in &token.headers {
        request.parts.headers.insert(name.clone(), value.clone());
    }
    request.identity.claims = Some(Arc::clone(&token.claims));
    Ok(())
}

/// The request's token, if it has one.
async fn authenticate(
    jwt: &Arc<Jwt>,
    request: &mut FilteredRequest<'_>,
) -> Result<Option<Arc<VerifiedToken>>, LocalReply> {
    let routed = request.routed;
    let found = credential::find(&jwt.from, request).map_err(|Repeated| refusal(TokenError::Malformed))?;
    let Some(token) = found else { return Ok(None) };
    if token.len() > MAX_TOKEN_BYTES {
        return Err(refusal(TokenError::TooLarge));
    }
    let verifier = routed.view.authentication.verifier(&routed.view.table, jwt);
    match routed.local.tokens.get(&verifier.digest(&token), unix_time()) {
        Some(cached) => Ok(Some(cached)),
        // Boxed, to keep the future of every other request small.
        None => Box::pin(verify(jwt, &token, verifier, routed)).await.map(Some),
    }
}

/// Verifies a token and caches it. If a newer key set might have its key, waits for that.
async fn verify(
    jwt: &Arc<Jwt>,
    text: &[u8],
    mut verifier: Arc<Verifier>,
    Routed { local, view, .. }: Routed<'_>,
) -> Result<Arc<VerifiedToken>, LocalReply> {
    let (context, token) = (local.context(), Token::parse(text).map_err(refusal)?);
    let state = &context.policies.authentication;
    let mut checked = check(jwt, &verifier, &token);
    if let Err(failure) = &checked
        && !failure.outdated.is_empty()
    {
        let mut wait = state.wait_for_keys(&view.table, failure.outdated.clone()).ok_or(KEYS_BUSY)?;
        while checked.as_ref().is_err_and(|failure| !failure.outdated.is_empty()) && wait.changed(&context.table).await
        {
            let view = local.view();
            verifier = view.authentication.verifier(&view.table, jwt);
            checked = check(jwt, &verifier, &token);
        }
    }
    let verified = Arc::new(VerifiedToken::new(checked.map_err(|failure| failure.reply)?, &jwt.claims));
    state.count(Event::TokenVerified);
    local.tokens.insert(verifier.digest(text), Arc::clone(&verified));
    Ok(verified)
}

/// No provider accepts a token.
struct Failure {
    reply: LocalReply,
    /// The key sets of which a newer version might have the token's key.
    outdated: Vec<Key>,
}

/// Tries each provider that has the token's issuer.
fn check(jwt: &Jwt, verifier: &Verifier, token: &Token<'_>) -> Result<Claims, Failure> {
    let (mut reply, mut outdated) = (None, Vec::new());
    let providers = jwt.providers.iter().zip(&verifier.keys);
    for (provider, keys) in providers.filter(|(provider, _)| token.issuer() == Some(provider.issuer.as_str())) {
        let error = match token.verify(keys.as_ref(), &provider.audiences, unix_time()) {
            Ok(claims) => return Ok(claims),
            Err(error) => error,
        };
        if let (TokenError::UnknownKey, JwtKeys::Remote(source)) = (error, &provider.keys) {
            outdated.push(source.key.clone());
        }
        // A provider that accepts the audience knows better what is wrong.
        if reply.is_none() || error != TokenError::Audience {
            let lacks_keys = error == TokenError::UnknownKey && keys.is_none();
            reply = Some(if lacks_keys { KEYS_UNAVAILABLE } else { refusal(error) });
        }
    }
    Err(Failure { reply: reply.unwrap_or_else(|| refusal(TokenError::Issuer)), outdated })
}

fn refusal(error: TokenError) -> LocalReply {
    let (reason, text) = match error {
        TokenError::TooLarge => ("jwt_too_large", "the token is larger than 16 KiB; request one with fewer claims"),
        TokenError::Malformed => ("jwt_malformed", "send exactly one signed JSON Web Token in compact form"),
        TokenError::Unsigned => ("jwt_unsigned", "the token is not signed; send a signed one"),
        TokenError::Algorithm => {
            ("jwt_wrong_algorithm", "the token's algorithm is not supported, or is not that of the issuer's key")
        }
        TokenError::Issuer => ("jwt_wrong_issuer", "this route does not accept the token's issuer; check its `iss`"),
        TokenError::Audience => ("jwt_wrong_audience", "the token is for another audience; check its `aud`"),
        TokenError::Expired => ("jwt_expired", "the token has expired; request a new one"),
        TokenError::NotYetValid => ("jwt_not_yet_valid", "the token is not valid yet; check its `nbf`"),
        TokenError::UnknownKey => ("jwt_unknown_key", "none of the issuer's keys signed the token; request a new one"),
        TokenError::Signature => ("jwt_bad_signature", "the token's signature is wrong; request a new one"),
    };
    challenge(reason, text, "Bearer error=\"invalid_token\"")
}

/// A 401 with a `WWW-Authenticate` header (RFC 6750 3).
fn challenge(reason: &'static str, text: &'static str, challenge: &'static str) -> LocalReply {
    let mut reply = LocalReply::error(StatusCode::UNAUTHORIZED, reason, text);
    reply.headers.get_or_insert_default().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    reply
}
