//! The error code of a reset HTTP/2 stream, for passing it on through another protocol.

use crate::BodyError;

/// The error code, if a body failed because its HTTP/2 stream was reset. `None` if its whole connection was lost.
pub fn reset_code(error: &BodyError) -> Option<u32> {
    error.downcast_ref::<h2::Error>().filter(|error| !error.is_go_away())?.reason().map(u32::from)
}

/// The error of a body whose HTTP/2 stream was reset with `code`.
pub fn reset_error(code: u32) -> BodyError {
    h2::Error::from(h2::Reason::from(code)).into()
}
