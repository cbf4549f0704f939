//! The `Date` header (RFC 9110 6.6.1), formatted once per second on each thread.

use std::cell::RefCell;
use std::time::{SystemTime, UNIX_EPOCH};

use http::HeaderValue;

thread_local! {
    static LAST: RefCell<(u64, HeaderValue)> = const { RefCell::new((0, HeaderValue::from_static(""))) };
}

/// Appends the header's line with the current date.
pub(super) fn append_line(into: &mut Vec<u8>) {
    into.extend_from_slice(b"date: ");
    with(|date| into.extend_from_slice(date.as_bytes()));
    into.extend_from_slice(b"\r\n");
}

/// Returns the current date.
pub fn date() -> HeaderValue {
    with(HeaderValue::clone)
}

fn with<T>(read: impl FnOnce(&HeaderValue) -> T) -> T {
    let now = SystemTime::now();
    let second = now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    LAST.with_borrow_mut(|last| {
        if last.0 != second
            && let Ok(date) = httpdate::fmt_http_date(now).try_into()
        {
            *last = (second, date);
        }
        read(&last.1)
    })
}
