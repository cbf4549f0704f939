//! The error type of this crate.

use std::path::{Path, PathBuf};

/// What went wrong with an identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file or folder could not be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// Which one.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The run folder is not safe to keep keys in, or holds something else.
    #[error("run folder {}: {reason}", path.display())]
    Folder {
        /// Which one.
        path: PathBuf,
        /// What is wrong, and what to do.
        reason: String,
    },
    /// A file was read and can't be used.
    #[error("{}: {reason}", path.display())]
    Content {
        /// Which one.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// The mesh's CA, as it is kept, can't be used.
    #[error("the mesh's CA: {0}")]
    Ca(String),
    /// A certificate could not be made.
    #[error("cannot issue a certificate: {0}")]
    Issue(String),
    /// A certificate or a signature is not to be believed.
    #[error("not trusted: {0}")]
    Untrusted(String),
    /// A private key is unusable, or does not belong to its hash.
    #[error("private key: {0}")]
    Key(String),
    /// A TLS configuration or handshake failed.
    #[error("mesh TLS: {0}")]
    Tls(String),
    /// A peer did not finish in time.
    #[error("mesh TLS: no answer within {0:?}")]
    Timeout(std::time::Duration),
}

impl IdentityError {
    /// A file was read and is not what it should be, so another one may be made.
    pub fn is_unusable_content(&self) -> bool {
        matches!(self, IdentityError::Content { .. })
    }
}

pub(crate) fn io_error(path: &Path) -> impl FnOnce(std::io::Error) -> IdentityError + '_ {
    move |source| IdentityError::Io { path: path.to_owned(), source }
}

pub(crate) fn folder(path: &Path, reason: String) -> IdentityError {
    IdentityError::Folder { path: path.to_owned(), reason }
}
