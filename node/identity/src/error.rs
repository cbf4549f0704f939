//! The error type of this crate.

use std::path::{Path, PathBuf};

/// An error in loading, issuing or verifying keys and certificates.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file or folder could not be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The run folder is unsafe for keys, or its content is invalid.
    #[error("run folder {}: {reason}", path.display())]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The problem, and how to fix it.
        reason: String,
    },
    /// A file's content is invalid.
    #[error("{}: {reason}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// The problem.
        reason: String,
    },
    /// The stored CA is invalid.
    #[error("the mesh's CA: {0}")]
    Ca(String),
    /// A certificate could not be issued.
    #[error("cannot issue a certificate: {0}")]
    Issue(String),
    /// A certificate or signature failed verification.
    #[error("not trusted: {0}")]
    Untrusted(String),
    /// A private key is invalid, or does not match its hash or certificate.
    #[error("private key: {0}")]
    Key(String),
    /// A TLS configuration or handshake failed.
    #[error("mesh TLS: {0}")]
    Tls(String),
    /// A connect or handshake timed out.
    #[error("mesh TLS: timed out after {0:?}")]
    Timeout(std::time::Duration),
}

impl IdentityError {
    /// Whether a file's content is invalid, in which case the caller may replace the file.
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
