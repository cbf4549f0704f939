//! Why a client's request body has failed.

use crate::BodyError;

/// Why a client's request body has failed. The backend is never at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BodyFailure {
    /// It was aborted or is malformed.
    #[error("the body was aborted or is malformed")]
    Broken,
    /// Its data exceeds the route's limit.
    #[error("the body is too large")]
    TooLarge,
    /// Its trailers exceed their limit.
    #[error("the trailers are too large")]
    TrailersTooLarge,
    /// Its chunk extensions exceed their limit.
    #[error("the chunk extensions are too large")]
    ExtensionsTooLarge,
}

impl BodyFailure {
    /// Classifies the error of a request body.
    pub fn of(error: &BodyError) -> Self {
        let mut causes = std::iter::successors(Some(&**error as &dyn std::error::Error), |error| error.source());
        causes.find_map(|cause| cause.downcast_ref().copied()).unwrap_or(BodyFailure::Broken)
    }
}
