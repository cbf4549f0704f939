//! One thread's cache of verified tokens. It outlives routing tables, so that a change of endpoints does not empty it.

use std::sync::Arc;

use http::{HeaderName, HeaderValue};
use meshgate_core::snapshot::{ClaimRule, ClaimRules};
use meshgate_identity::jwt::Claims;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;

/// The most memory that one thread's cache uses, in bytes.
const MAX_CACHE_BYTES: usize = 16 * 1024 * 1024;

/// The memory of an entry without its claims and headers.
const ENTRY_BYTES: usize = 256;

/// Verified claims, and the result of a filter's rules on them.
pub(crate) struct VerifiedToken {
    pub claims: Arc<Claims>,
    /// Whether all requirements hold.
    is_permitted: bool,
    /// The headers for the backend, each name once.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    expires: Option<u64>,
    /// An estimate of its memory, in bytes.
    memory: usize,
}

impl VerifiedToken {
    pub(crate) fn new(claims: Claims, rules: &ClaimRules) -> Self {
        let header = |(claim, name): &(String, HeaderName)| Some((name.clone(), claims.header_value(claim)?));
        let mut headers: Vec<(HeaderName, HeaderValue)> = Vec::new();
        for (name, value) in rules.to_headers.iter().filter_map(header) {
            headers.retain(|(earlier, _)| *earlier != name);
            headers.push((name, value));
        }
        let header_bytes: usize = headers.iter().map(|header| size_of_val(header) + header.1.len()).sum();
        VerifiedToken {
            is_permitted: rules.require.iter().all(|requirement| claims.satisfies(requirement)),
            headers,
            memory: ENTRY_BYTES + claims.memory() + header_bytes,
            expires: claims.expires(),
            claims: Arc::new(claims),
        }
    }

    /// Whether its claims meet the filter's requirements and these further rules.
    pub(crate) fn satisfies(&self, rules: &[ClaimRule]) -> bool {
        self.is_permitted && self.claims.follow(rules)
    }
}

/// A digest of a token, its filter's settings and their keys. A change to any of them misses the cache.
pub(crate) type TokenDigest = [u8; 32];

/// When it is full, tokens that are not in use make room.
pub(crate) struct TokenCache(Mutex<Cache<TokenDigest, Arc<VerifiedToken>, ByMemory>>);

struct ByMemory;

impl Weighter<TokenDigest, Arc<VerifiedToken>> for ByMemory {
    fn weight(&self, _: &TokenDigest, token: &Arc<VerifiedToken>) -> u64 {
        token.memory as u64
    }
}

impl Default for TokenCache {
    fn default() -> Self {
        TokenCache(Mutex::new(Cache::with_weighter(MAX_CACHE_BYTES as u64, ByMemory)))
    }
}

impl TokenCache {
    /// The token, unless it has expired at the Unix time `now`.
    pub(crate) fn get(&self, digest: &TokenDigest, now: u64) -> Option<Arc<VerifiedToken>> {
        self.0.lock().get(digest).filter(|token| token.expires.is_none_or(|expires| now < expires)).cloned()
    }

    pub(crate) fn insert(&self, digest: TokenDigest, token: Arc<VerifiedToken>) {
        self.0.lock().insert(digest, token);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(claims: serde_json::Value) -> Arc<VerifiedToken> {
        Arc::new(VerifiedToken::new(serde_json::from_value(claims).unwrap(), &ClaimRules::default()))
    }

    #[test]
    fn an_expired_token_is_not_returned() {
        let cache = TokenCache::default();
        cache.insert([1; 32], token(serde_json::json!({"exp": 100})));
        assert!(cache.get(&[1; 32], 99).is_some() && cache.get(&[1; 32], 100).is_none());
    }

    #[test]
    fn a_flood_of_tokens_is_bounded_and_keeps_those_in_use() {
        let (cache, large) = (TokenCache::default(), token(serde_json::json!({"pad": "x".repeat(12_000)})));
        cache.insert([1; 32], token(serde_json::json!({})));
        for index in 0..5_000_u32 {
            cache.insert(blake3::hash(&index.to_be_bytes()).into(), Arc::clone(&large));
            assert!(cache.get(&[1; 32], 0).is_some());
        }
        let bytes: usize = cache.0.lock().iter().map(|(_, token)| token.claims.memory()).sum();
        assert!(bytes <= MAX_CACHE_BYTES, "{bytes}");
    }
}
