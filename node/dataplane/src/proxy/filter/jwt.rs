//! The JWT filter: admits requests with a valid token, and passes its claims to the backend.
//!
//! A token that this thread has seen costs one hash and one lookup. A token with an unknown key waits while the leader
//! fetches the issuer's keys again.

use std::sync::Arc;

use meshgate_core::credential::Reserved;
use meshgate_core::snapshot::{ClaimRule, Jwt, JwtKeys, Key};
use meshgate_identity::jwt::{Claims, MAX_TOKEN_BYTES, Token, TokenError};

use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::authentication::{Event, VerifiedToken, Verifier, unix_time};
use crate::proxy::state::context::LocalState;
use crate::proxy::state::view::View;

/// Enforces the rules on verified claims, and makes the claims known to the backend and to later filters.
pub(super) fn admit(
    token: &VerifiedToken,
    rules: &[ClaimRule],
    request: &mut FilteredRequest<'_>,
) -> Result<(), LocalReply> {
    if !token.satisfies(rules) {
        return Err(local_reply::CLAIMS_DENIED);
    }
    for (name, value) in &token.headers {
        request.parts.headers.insert(name.clone(), value.clone());
    }
    request.identity.claims = Some(Arc::clone(&token.claims));
    Ok(())
}

/// Enforces a policy's own rules on the claims that an earlier filter has verified.
pub(super) fn require_claims(rules: &[ClaimRule], request: &FilteredRequest<'_>) -> Result<(), LocalReply> {
    let claims = request.identity.claims.as_ref().ok_or(local_reply::CLAIMS_DENIED)?;
    if claims.follow(rules) { Ok(()) } else { Err(local_reply::CLAIMS_DENIED.for_insufficient_scope()) }
}

/// Admits the request if its token is valid and has the required claims.
pub(super) async fn authenticate(
    jwt: &Arc<Jwt>,
    token: &[u8],
    rules: &[ClaimRule],
    request: &mut FilteredRequest<'_>,
) -> Result<(), LocalReply> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(refusal(TokenError::TooLarge));
    }
    let routed = request.routed;
    // The short path accepts only one token, and a hand-over runs its steps again, so this is that token's filter.
    let verified = match request.verified_token.take().or_else(|| cached(jwt, token, routed.local, routed.view)) {
        Some(cached) => cached,
        // Boxed, to keep the future of every other request small.
        None => Box::pin(verify(jwt, token, routed)).await?,
    };
    for other in Reserved::unverified(jwt, token, request.parts, routed.canonical) {
        request.withheld.add(other, request.parts);
    }
    admit(&verified, rules, request).map_err(LocalReply::for_insufficient_scope)
}

/// The token, if this thread has verified it with the filter's current keys, and it has not expired.
pub(super) fn cached(jwt: &Arc<Jwt>, token: &[u8], local: &LocalState, view: &View) -> Option<Arc<VerifiedToken>> {
    local.tokens.get(&view.authentication.verifier(&view.table, jwt).digest(token), unix_time())
}

/// Verifies a token and caches it. If a newer key set might have its key, waits for that.
async fn verify(
    jwt: &Arc<Jwt>,
    text: &[u8],
    Routed { local, view, .. }: Routed<'_>,
) -> Result<Arc<VerifiedToken>, LocalReply> {
    let (context, token) = (local.context(), Token::parse(text).map_err(refusal)?);
    let state = &context.policies.authentication;
    let mut verifier = view.authentication.verifier(&view.table, jwt);
    let mut checked = check(jwt, &verifier, &token);
    if let Err(failure) = &checked
        && !failure.outdated.is_empty()
    {
        let mut wait = state.wait_for_keys(&view.table, failure.outdated.clone()).ok_or(local_reply::KEYS_BUSY)?;
        while checked.as_ref().is_err_and(|failure| !failure.outdated.is_empty()) && wait.changed(&context.table).await
        {
            let view = local.view();
            verifier = view.authentication.verifier(&view.table, jwt);
            checked = check(jwt, &verifier, &token);
        }
    }
    if let Err(failure) = &checked {
        failure.suspect.iter().for_each(|key| state.request_keys(key));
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
    /// The key sets whose key with the token's ID has not signed it. The provider may have reused the ID, but a forgery is
    /// more likely, so the request does not wait.
    suspect: Vec<Key>,
}

/// Tries each provider that has the token's issuer.
fn check(jwt: &Jwt, verifier: &Verifier, token: &Token<'_>) -> Result<Claims, Box<Failure>> {
    let mut reply = None;
    let mut outdated = Vec::new();
    let mut suspect = Vec::new();
    let providers = jwt.providers.iter().zip(&verifier.keys);
    for (provider, keys) in providers.filter(|(provider, _)| token.issuer() == Some(provider.issuer.as_str())) {
        let error = match token.verify(keys.as_ref(), &provider.audiences, unix_time()) {
            Ok(claims) => return Ok(claims),
            Err(error) => error,
        };
        match (error, &provider.keys) {
            (TokenError::UnknownKey, JwtKeys::Remote(source)) => outdated.push(source.key.clone()),
            (TokenError::Signature | TokenError::Algorithm, JwtKeys::Remote(source)) => {
                suspect.push(source.key.clone())
            }
            _ => {}
        }
        // A provider that accepts the audience knows better what is wrong.
        if reply.is_none() || error != TokenError::Audience {
            let lacks_keys = error == TokenError::UnknownKey && keys.is_none();
            reply = Some(if lacks_keys { local_reply::KEYS_UNAVAILABLE } else { refusal(error) });
        }
    }
    Err(Box::new(Failure { reply: reply.unwrap_or_else(|| refusal(TokenError::Issuer)), outdated, suspect }))
}

fn refusal(error: TokenError) -> LocalReply {
    let reply = match error {
        TokenError::TooLarge => local_reply::JWT_TOO_LARGE,
        TokenError::Malformed => local_reply::JWT_MALFORMED,
        TokenError::Unsigned => local_reply::JWT_UNSIGNED,
        TokenError::Algorithm => local_reply::JWT_WRONG_ALGORITHM,
        TokenError::Issuer => local_reply::JWT_WRONG_ISSUER,
        TokenError::Audience => local_reply::JWT_WRONG_AUDIENCE,
        TokenError::Expired => local_reply::JWT_EXPIRED,
        TokenError::NotYetValid => local_reply::JWT_NOT_YET_VALID,
        TokenError::UnknownKey => local_reply::JWT_UNKNOWN_KEY,
        TokenError::Signature => local_reply::JWT_BAD_SIGNATURE,
    };
    reply.for_invalid_token()
}
