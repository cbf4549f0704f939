//! The error responses for request heads that are malformed, too large or too slow.

use http::StatusCode;

/// The rejection of a request head. The connection closes after the error response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The response status.
    pub status: StatusCode,
    /// Short snake_case reason for logs and metrics.
    pub reason: &'static str,
    /// The message for the client.
    pub text: &'static str,
}

const fn bad(reason: &'static str, text: &'static str) -> Refused {
    Refused { status: StatusCode::BAD_REQUEST, reason, text }
}

/// A line ends with LF alone, which two parsers could read differently (RFC 9112 2.2).
pub(super) const BARE_LF: Refused =
    bad("head_bare_lf", "a line of the request head ends with a bare LF; end lines with CRLF");

/// The request line is malformed.
pub(super) const REQUEST_LINE: Refused =
    bad("request_line_bad", "the request line is not `method target version`; is this connection meant for HTTP?");

/// A header name is invalid, or has white space around it (RFC 9112 5.1).
pub(super) const FIELD_NAME: Refused =
    bad("field_name_bad", "a header name is not a valid token followed directly by a colon");

/// A header value is invalid or folded (RFC 9112 5.2).
pub(super) const FIELD_VALUE: Refused =
    bad("field_value_bad", "a header value contains control characters or is folded over several lines");

/// The target is not a valid URI.
pub(super) const TARGET: Refused = bad("target_bad", "the request target is not a valid path or URI");

/// Neither HTTP/1.1 nor HTTP/1.0.
pub(super) const VERSION: Refused = Refused {
    status: StatusCode::HTTP_VERSION_NOT_SUPPORTED,
    reason: "version_unknown",
    text: "unsupported HTTP version; use HTTP/1.1 or HTTP/1.0, or start HTTP/2 with its preface or ALPN",
};

/// The target is too long.
pub(super) const TARGET_TOO_LONG: Refused = Refused {
    status: StatusCode::URI_TOO_LONG,
    reason: "target_too_long",
    text: "the request target is too long; shorten it, or raise maxHeaderBytes",
};

/// The head is too large.
pub(super) const HEAD_TOO_LARGE: Refused = Refused {
    status: StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
    reason: "headers_too_large",
    text: "the request head has more than 100 headers, or is larger than maxHeaderBytes",
};

/// The head did not arrive within the header timeout.
pub(super) const HEAD_LATE: Refused = Refused {
    status: StatusCode::REQUEST_TIMEOUT,
    reason: "head_late",
    text: "timed out reading the request head; the request was not processed and is safe to retry",
};
