//! Keeps the responses of authorization services, for filters that ask for it.

use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use http::header::{CACHE_CONTROL, EXPIRES, SET_COOKIE, VARY};
use http::{HeaderMap, HeaderValue, StatusCode};
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;

/// The most memory that the cache takes.
const MAX_BYTES: usize = 32 * 1024 * 1024;

/// The size of the largest response that is kept.
const MAX_ENTRY: usize = 32 * 1024;

/// An estimate of the memory that an entry or a header takes besides its text.
const OVERHEAD: usize = 160;

/// The cache that all threads share, so that a client's next request finds the response on any of them.
pub(crate) static AUTH_CACHE: LazyLock<AuthCache> = LazyLock::new(|| AuthCache::new(MAX_BYTES));

/// The head of an authorization service's response.
pub(crate) struct AuthResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
}

/// A cryptographic digest, so that no credentials are kept and no client can produce another's key.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct CacheKey([u8; 32]);

impl CacheKey {
    pub(crate) fn of(value: impl Hash) -> Self {
        struct Digest(blake3::Hasher);
        impl Hasher for Digest {
            fn write(&mut self, bytes: &[u8]) {
                self.0.update(bytes);
            }

            fn finish(&self) -> u64 {
                self.0.finalize().as_bytes().first_chunk().copied().map_or(0, u64::from_le_bytes)
            }
        }
        let mut digest = Digest(blake3::Hasher::new());
        value.hash(&mut digest);
        CacheKey(digest.0.finalize().into())
    }
}

struct Entry {
    response: Arc<AuthResponse>,
    expires: Instant,
    /// An estimate of its memory.
    bytes: usize,
}

struct ByMemory;

impl Weighter<CacheKey, Entry> for ByMemory {
    fn weight(&self, _: &CacheKey, entry: &Entry) -> u64 {
        entry.bytes as u64
    }
}

/// When it is full, responses that are not in use make room.
pub(crate) struct AuthCache(Mutex<Cache<CacheKey, Entry, ByMemory>>);

impl AuthCache {
    fn new(max_bytes: usize) -> Self {
        AuthCache(Mutex::new(Cache::with_weighter(max_bytes as u64, ByMemory)))
    }

    pub(crate) fn get(&self, key: CacheKey, now: Instant) -> Option<Arc<AuthResponse>> {
        self.0.lock().get(&key).filter(|entry| now < entry.expires).map(|entry| Arc::clone(&entry.response))
    }

    /// Keeps a response for the lifetime of its status, unless its headers forbid that.
    pub(crate) fn put(&self, key: CacheKey, response: &AuthResponse, lifetimes: &[(u16, Duration)], now: Instant) {
        let AuthResponse { status, headers } = response;
        let configured = lifetimes.iter().find(|(of, _)| *of == 0 || *of == status.as_u16());
        let expires = configured.and_then(|(_, lifetime)| now.checked_add(allowed(headers, *lifetime)?));
        let sizes = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + OVERHEAD);
        let bytes = OVERHEAD + sizes.sum::<usize>();
        let Some(expires) = expires.filter(|expires| *expires > now && bytes <= MAX_ENTRY) else { return };
        // Copied, because the values share the connection's much larger read buffer.
        let copies = headers
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), HeaderValue::from_bytes(value.as_bytes()).ok()?)));
        let response = Arc::new(AuthResponse { status: *status, headers: copies.collect() });
        self.0.lock().insert(key, Entry { response, expires, bytes });
    }
}

/// The part of `lifetime` that a response's headers allow. `None` if it must not be shared or reused.
fn allowed(headers: &HeaderMap, lifetime: Duration) -> Option<Duration> {
    let mut max_age = None;
    // nginx's own header, in seconds.
    for seconds in headers.get_all("x-accel-expires") {
        max_age = Some(Duration::from_secs(seconds.to_str().ok()?.parse().ok()?).min(max_age.unwrap_or(lifetime)));
    }
    for line in headers.get_all(CACHE_CONTROL) {
        for directive in line.to_str().ok()?.to_ascii_lowercase().split(',').map(str::trim) {
            match directive.split_once('=').unwrap_or((directive, "")) {
                ("no-cache" | "no-store" | "private", _) => return None,
                ("max-age" | "s-maxage", seconds) => {
                    max_age = Some(Duration::from_secs(seconds.parse().ok()?).min(max_age.unwrap_or(lifetime)));
                }
                _ => {}
            }
        }
    }
    let is_personal = headers.contains_key(SET_COOKIE) || headers.contains_key(VARY);
    max_age.or((!headers.contains_key(EXPIRES)).then_some(lifetime)).filter(|_| !is_personal)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: [(u16, Duration); 1] = [(200, Duration::from_secs(60))];

    fn response(status: u16, header: &str) -> AuthResponse {
        let header = header
            .split_once(": ")
            .map(|(name, value)| (name.parse::<http::HeaderName>().unwrap(), value.parse().unwrap()));
        AuthResponse { status: StatusCode::from_u16(status).unwrap(), headers: header.into_iter().collect() }
    }

    #[test]
    fn a_response_is_kept_as_long_as_its_status_and_headers_allow() {
        let cases = [
            (200, "", 60),
            (403, "", 0),
            (200, "set-cookie: a=b", 0),
            (200, "vary: cookie", 0),
            (200, "expires: 0", 0),
            (200, "x-accel-expires: 0", 0),
            (200, "x-accel-expires: 7", 7),
            (200, "cache-control: public, No-Store", 0),
            (200, "cache-control: max-age=5", 5),
            (200, "cache-control: max-age=500", 60),
        ];
        for (status, header, seconds) in cases {
            let (cache, key, now) = (AuthCache::new(MAX_BYTES), CacheKey::of(1), Instant::now());
            cache.put(key, &response(status, header), &MINUTE, now);
            let kept = (0..100).filter(|after| cache.get(key, now + Duration::from_secs(*after)).is_some()).count();
            assert_eq!(kept, seconds, "{status} {header}");
        }
    }

    #[test]
    fn a_flood_of_responses_is_bounded_and_keeps_those_in_use() {
        let cache = AuthCache::new(20 * OVERHEAD);
        let now = Instant::now();
        let has = |client: &i32| cache.get(CacheKey::of(client), now).is_some();
        for client in 0..100 {
            cache.put(CacheKey::of(client), &response(200, ""), &MINUTE, now);
            assert!(has(&0));
        }
        assert!(has(&99));
        assert_eq!((0..100).filter(has).count(), 20);
    }
}
