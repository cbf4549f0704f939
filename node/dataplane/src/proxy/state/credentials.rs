//! Verifies Basic credentials against htpasswd files.
//!
//! Password hashes are slow by design, so they are computed on blocking threads, a few at a time. Valid credentials are
//! cached as digests under a random key.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, header};
use md5::{Digest as _, Md5};
use meshgate_core::htpasswd::{self, Scheme};
use meshgate_identity::open_secret;
use parking_lot::Mutex;
use quick_cache::unsync::Cache;
use sha_crypt::{PasswordVerifier as _, ShaCrypt};
use tokio::sync::Semaphore;

/// The most hashes that are computed concurrently.
const MAX_CONCURRENT_HASHES: usize = 2;

/// The most requests that may wait for a hash.
const MAX_WAITING: usize = 256;

/// The most waiting requests for one htpasswd file, so that password guessing on one route cannot starve the others.
const MAX_WAITING_PER_FILE: usize = 64;

/// How long a request may wait in the hashing queue.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// The queue that all threads share.
static HASH_QUEUE: HashQueue = HashQueue::new(QUEUE_TIMEOUT);

/// The most digests that one thread caches.
const MAX_CACHED: usize = 8_192;

/// A line of an htpasswd file.
#[derive(PartialEq, Eq)]
pub(crate) struct User {
    name: Box<str>,
    hash: Box<str>,
}

/// The users of an htpasswd file.
pub(crate) struct Users {
    by_name: HashMap<Box<str>, Arc<User>>,
    /// The first supported hash in the file. It is computed for unknown users, so that they take as long as known ones.
    decoy: Option<Box<str>>,
    /// The digest of the file, so that cached credentials apply only to this version of it.
    digest: [u8; 32],
}

impl Users {
    /// Decrypts and parses a file. Returns `None` if the key does not decrypt it.
    pub(crate) fn open(sealed: &[u8], private: &[u8]) -> Option<Self> {
        let file = &open_secret(sealed, private)?;
        let mut by_name = HashMap::new();
        for (name, hash) in htpasswd::users(file) {
            by_name.entry(name.into()).or_insert_with(|| Arc::new(User { name: name.into(), hash: hash.into() }));
        }
        let decoy = htpasswd::users(file).map(|(_, hash)| hash).find(|hash| htpasswd::is_supported(hash));
        Some(Users { by_name, decoy: decoy.map(Into::into), digest: blake3::hash(file).into() })
    }

    /// Whether the file has this user, with the same hash.
    pub(crate) fn contains(&self, user: &User) -> bool {
        self.by_name.get(&user.name).is_some_and(|listed| **listed == *user)
    }
}

/// One thread's cache of valid credentials.
pub(crate) struct CredentialCache {
    key: [u8; 32],
    valid: Mutex<Cache<[u8; 32], Arc<User>>>,
    queue: &'static HashQueue,
}

impl Default for CredentialCache {
    fn default() -> Self {
        CredentialCache { key: rand::random(), valid: Mutex::new(Cache::new(MAX_CACHED)), queue: &HASH_QUEUE }
    }
}

impl CredentialCache {
    /// The user whose name and password the request has.
    pub(crate) async fn verify(&self, users: &Users, headers: &HeaderMap) -> Result<Option<Arc<User>>, QueueFull> {
        let Some(value) = headers.get(header::AUTHORIZATION) else { return Ok(None) };
        let mut hasher = blake3::Hasher::new_keyed(&self.key);
        let digest = *hasher.update(&users.digest).update(value.as_bytes()).finalize().as_bytes();
        if let Some(user) = self.valid.lock().get(&digest) {
            return Ok(Some(Arc::clone(user)));
        }
        let Some((name, password)) = credentials(value) else { return Ok(None) };
        let user = users.by_name.get(name.as_str()).filter(|user| htpasswd::is_supported(&user.hash));
        // The response time must not reveal which users exist.
        let Some(to_check) = user.map(|user| &user.hash).or(users.decoy.as_ref()) else { return Ok(None) };
        let is_right = self.queue.verify(users.digest, to_check.clone(), password).await.ok_or(QueueFull)?;
        Ok(user.filter(|_| is_right).cloned().inspect(|user| self.valid.lock().insert(digest, Arc::clone(user))))
    }
}

/// A password could not be hashed in time.
pub(crate) struct QueueFull;

/// Parses the user name and password (RFC 7617).
pub(crate) fn credentials(value: &HeaderValue) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = value.to_str().ok()?.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    let (name, password) = decoded.split_at(colon);
    Some((String::from_utf8(name.to_vec()).ok()?, password.get(1..)?.to_vec()))
}

/// Computes password hashes on blocking threads, with a bounded queue.
struct HashQueue {
    permits: Semaphore,
    /// The number of waiting requests, by the digest of their file.
    waiting: Mutex<BTreeMap<[u8; 32], usize>>,
    timeout: Duration,
}

/// Holds one slot in the queue until it is dropped.
struct QueueSlot<'a>(&'a HashQueue, [u8; 32]);

impl HashQueue {
    const fn new(timeout: Duration) -> Self {
        HashQueue {
            permits: Semaphore::const_new(MAX_CONCURRENT_HASHES),
            waiting: Mutex::new(BTreeMap::new()),
            timeout,
        }
    }

    /// Takes a slot in the queue, or returns `None` if it is full.
    fn enqueue(&self, file: [u8; 32]) -> Option<QueueSlot<'_>> {
        let mut waiting = self.waiting.lock();
        let all: usize = waiting.values().sum();
        let of_file = waiting.get(&file).copied().unwrap_or_default();
        if all >= MAX_WAITING || of_file >= MAX_WAITING_PER_FILE {
            return None;
        }
        waiting.insert(file, of_file + 1);
        Some(QueueSlot(self, file))
    }

    /// Whether the password matches the hash. Returns `None` if the queue is full or the wait timed out.
    async fn verify(&'static self, file: [u8; 32], hash: Box<str>, password: Vec<u8>) -> Option<bool> {
        let _waits = self.enqueue(file)?;
        let permit = tokio::time::timeout(self.timeout, self.permits.acquire()).await.ok()?.ok()?;
        let work = move || {
            let fits = verify_password(&hash, &password);
            drop(permit);
            fits
        };
        tokio::task::spawn_blocking(work).await.ok()
    }
}

impl Drop for QueueSlot<'_> {
    fn drop(&mut self) {
        let mut waiting = self.0.waiting.lock();
        if let Some(of_file) = waiting.get_mut(&self.1) {
            *of_file -= 1;
            if *of_file == 0 {
                waiting.remove(&self.1);
            }
        }
    }
}

/// The longest password for SHA crypt, in bytes.
const MAX_SHA_CRYPT_PASSWORD: usize = 256;

/// Whether the password matches the hash.
fn verify_password(hash: &str, password: &[u8]) -> bool {
    match Scheme::of(hash) {
        Some(Scheme::Bcrypt) => bcrypt::verify(password, hash).unwrap_or(false),
        Some(Scheme::Apr1) => {
            let salt = hash.split('$').nth(2).unwrap_or_default();
            verify_slices_are_equal(apr1(password, salt.as_bytes()).as_bytes(), hash.as_bytes()).is_ok()
        }
        Some(Scheme::Sha1) => {
            let hashed = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password));
            verify_slices_are_equal(hashed.as_bytes(), hash.trim_start_matches("{SHA}").as_bytes()).is_ok()
        }
        // Its time grows with the password's length, in each round.
        None => {
            htpasswd::is_sha_crypt(hash)
                && password.len() <= MAX_SHA_CRYPT_PASSWORD
                && ShaCrypt::default().verify_password(password, hash).is_ok()
        }
    }
}

/// Apache's variant of MD5 crypt (`apr_md5_encode`). Returns the full `$apr1$SALT$HASH` string.
fn apr1(password: &[u8], salt: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    /// The digest bytes that are encoded together.
    const GROUPS: [[usize; 3]; 5] = [[0, 6, 12], [1, 7, 13], [2, 8, 14], [3, 9, 15], [4, 10, 5]];
    let salt = salt.get(..8).unwrap_or(salt);
    let inner = Md5::new().chain_update(password).chain_update(salt).chain_update(password).finalize();
    let mut start = Md5::new().chain_update(password).chain_update(b"$apr1$").chain_update(salt);
    for piece in password.chunks(inner.len()) {
        start.update(&inner[..piece.len()]);
    }
    let mut left = password.len();
    while left > 0 {
        start.update(if left & 1 == 1 { &[0][..] } else { &password[..1] });
        left >>= 1;
    }
    let mut hashed = start.finalize();
    for round in 0..1000 {
        let (first, last) = if round % 2 == 1 { (password, &hashed[..]) } else { (&hashed[..], password) };
        let mut next = Md5::new().chain_update(first);
        if round % 3 != 0 {
            next.update(salt);
        }
        if round % 7 != 0 {
            next.update(password);
        }
        hashed = next.chain_update(last).finalize();
    }
    let mut text = format!("$apr1${}$", String::from_utf8_lossy(salt));
    let mut write = |mut bits: u32, digits: usize| {
        for _ in 0..digits {
            text.push(char::from(DIGITS[bits as usize & 63]));
            bits >>= 6;
        }
    };
    for [high, middle, low] in GROUPS {
        write(u32::from(hashed[high]) << 16 | u32::from(hashed[middle]) << 8 | u32::from(hashed[low]), 4);
    }
    write(hashed[11].into(), 2);
    text
}

#[cfg(test)]
mod tests {
    use meshgate_identity::{PASSWORDS, Seal};

    use super::*;

    async fn is_valid(cache: &CredentialCache, users: &Users, headers: &HeaderMap) -> Option<bool> {
        cache.verify(users, headers).await.ok().map(|user| user.is_some())
    }

    #[test]
    fn hashes_of_every_scheme_fit_their_password_only() {
        let hashes = [
            // openssl passwd -apr1 -salt saltsalt 'secret word'
            ("$apr1$saltsalt$V6yRnJjVfJdL7DFnS70E2.", "secret word"),
            ("$apr1$s$EpqI6uEp3OR4bun9kSXHW/", "a"),
            ("$apr1$saltsalt$GqkHbe9zfHReeyZOvnx4m0", "a password that is longer than one digest"),
            ("{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=", "password"),
            // openssl passwd -6 and -5
            ("$6$abc$IdWKNKTJEb8LxY7CGg8YBXlvtfZzFw7Mp/r6niK9YB2mdvgY..TKjv1T..8RadRt2qvUHYRLr/TsVArtr91iR1", "secret"),
            ("$5$rounds=1000$abc$Mz4DiYKTnNKbZLo/mIp3d8Y4aQBhv3uhSwxLDy55/Y8", "secret"),
            // A test vector from the authors of bcrypt for crypt(3).
            ("$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW", "U*U"),
        ];
        for (hash, password) in hashes {
            assert!(verify_password(hash, password.as_bytes()), "{hash} {}", apr1(password.as_bytes(), b"saltsalt"));
            assert!(!verify_password(hash, b"other") && !verify_password(hash, b""), "{hash}");
        }
        assert!(
            !verify_password("plain", b"plain") && !verify_password("$apr1$", b"") && !verify_password("$2y$10$", b"")
        );
    }

    #[test]
    fn credentials_are_read_as_they_are_written() {
        let read = |text: &str| credentials(&HeaderValue::try_from(text).unwrap());
        let encoded = |text: &str| format!("basic {}", STANDARD.encode(text));
        assert_eq!(read(&encoded("ann:a:b")), Some(("ann".into(), b"a:b".into())));
        assert_eq!(read(&encoded("ann:")), Some(("ann".into(), Vec::new())));
        for bad in [encoded("ann"), "Basic !".into(), "Bearer YTpi".into(), "Basic".into()] {
            assert_eq!(read(&bad), None, "{bad}");
        }
    }

    #[tokio::test]
    async fn a_password_is_worked_out_once_and_forgotten_with_its_file() {
        let private = b"private key";
        let users = |file: &str| {
            let sealed = Seal::new(PASSWORDS, private).unwrap().seal("", file.into()).unwrap();
            assert!(Users::open(&sealed, b"another").is_none());
            Users::open(&sealed, private).unwrap()
        };
        let (first, second) = (users("ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="), users("bob:{SHA}x"));
        let cache = CredentialCache::default();
        let value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode("ann:password"))).unwrap();
        let headers: HeaderMap = [(header::AUTHORIZATION, value)].into_iter().collect();
        for _ in 0..2 {
            assert_eq!(is_valid(&cache, &first, &headers).await, Some(true));
            assert_eq!(cache.valid.lock().len(), 1);
        }
        assert_eq!(is_valid(&cache, &second, &headers).await, Some(false));
        assert_eq!(is_valid(&cache, &first, &HeaderMap::new()).await, Some(false));
    }

    #[tokio::test]
    async fn nobody_waits_for_ever_and_strangers_as_long_as_users() {
        let queue: &'static HashQueue = Box::leak(Box::new(HashQueue::new(Duration::from_millis(10))));
        let cache = CredentialCache { queue, ..CredentialCache::default() };
        let file = "ann:$2y$31$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a\nbob:{SHA}x";
        let sealed = Seal::new(PASSWORDS, b"key").unwrap().seal("", file.into()).unwrap();
        let users = Users::open(&sealed, b"key").unwrap();
        let asks = |name: &str| -> HeaderMap {
            let value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(format!("{name}:secret")))).unwrap();
            [(header::AUTHORIZATION, value)].into_iter().collect()
        };
        for busy in [false, true] {
            let _permits = busy.then(|| queue.permits.try_acquire_many(2).unwrap());
            for name in ["ann", "bob", "eve"] {
                let expected = if busy { None } else { Some(false) };
                assert_eq!(is_valid(&cache, &users, &asks(name)).await, expected, "{name}");
            }
        }
        assert!(queue.waiting.lock().is_empty());
    }

    #[test]
    fn places_to_wait_are_shared_among_files() {
        let queue = HashQueue::new(QUEUE_TIMEOUT);
        let wait = |file: u8| (0..MAX_WAITING).map_while(|_| queue.enqueue([file; 32])).collect::<Vec<_>>();
        let taken: Vec<_> = (0..5).map(wait).collect();
        let counts: Vec<usize> = taken.iter().map(Vec::len).collect();
        assert_eq!(counts, [64, 64, 64, 64, 0]);
        drop(taken);
        assert_eq!(wait(5).len(), 64);
    }
}
