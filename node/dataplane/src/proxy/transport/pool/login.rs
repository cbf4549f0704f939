//! NTLM and Negotiate (RFC 4559) authenticate a connection, not a request. So a connection to a pod that carried either
//! is private: it serves only the client connection that owns it.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::LazyLock;

use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, StatusCode};
use meshgate_identity::NodeName;

/// The schemes. `Kerberos` and `Nego2` are Microsoft's variants of Negotiate.
const SCHEMES: [&[u8]; 4] = [b"ntlm", b"negotiate", b"kerberos", b"nego2"];

/// A secret hash function, so that no peer can name the client connection of another.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The client connection that a request came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Owner {
    id: u64,
    /// The client is known only by its address, which a later client may have too.
    by_address: bool,
}

impl Owner {
    /// A client connection of this peer.
    pub(crate) fn local(id: NonZeroU64) -> Self {
        Owner { id: id.get(), by_address: false }
    }

    /// A client connection of another peer. An older peer sends no `id`.
    pub(crate) fn remote(peer: &NodeName, id: Option<NonZeroU64>, client: SocketAddr) -> Self {
        match id {
            Some(id) => Owner { id: HASHER.hash_one((peer, id)), by_address: false },
            None => Owner { id: HASHER.hash_one((peer, client)), by_address: true },
        }
    }

    /// Whether no other client connection can have this identity.
    pub(super) fn is_exact(self) -> bool {
        !self.by_address
    }

    /// Whether a private connection may be kept after this response. For a mere address, that is only safe in the middle
    /// of a handshake, when nobody is logged in.
    pub(super) fn may_keep(self, status: StatusCode, headers: &HeaderMap) -> bool {
        self.is_exact() || challenges(status, headers).any(|token| !token.is_empty())
    }
}

/// Whether a request has credentials that authenticate its connection.
pub(crate) fn logs_in(headers: &HeaderMap) -> bool {
    headers.get_all(AUTHORIZATION).iter().any(|credentials| is_login(credentials.as_bytes()))
}

/// Whether a response with this status may ask for a login that belongs to its connection.
pub(crate) fn may_ask_for_login(status: StatusCode) -> bool {
    status == StatusCode::UNAUTHORIZED
}

/// Whether the value of `Authorization` has such credentials.
pub(crate) fn is_login(credentials: &[u8]) -> bool {
    token(credentials).is_some()
}

/// Whether a response asks for such credentials.
pub(crate) fn asks_for_login(status: StatusCode, headers: &HeaderMap) -> bool {
    challenges(status, headers).next().is_some()
}

/// The tokens of a response's challenges. The first challenge of a handshake has an empty one.
fn challenges(status: StatusCode, headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let lines = (status == StatusCode::UNAUTHORIZED).then(|| headers.get_all(WWW_AUTHENTICATE)).into_iter().flatten();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).filter_map(token)
}

/// What follows the scheme, if that is one of [`SCHEMES`]. A lax server may need no space between them.
fn token(value: &[u8]) -> Option<&[u8]> {
    SCHEMES.iter().find_map(|scheme| {
        let (start, rest) = value.trim_ascii_start().split_at_checked(scheme.len())?;
        start.eq_ignore_ascii_case(scheme).then(|| rest.trim_ascii())
    })
}
