//! Records a rejected request for telemetry.

mod head;

use http::Method;
use meshgate_core::table::Table;

pub(crate) use self::head::RejectedHead;
use super::Exchange;
use crate::proxy::telemetry::access_log::{MAX_TEXT, text};

impl Exchange {
    /// Records a rejected head. It is read only if the request is logged, traced or watched.
    #[cold]
    pub(crate) fn record_rejected(&mut self, table: &Table, read: impl FnOnce() -> RejectedHead) {
        if self.record.is_none() && self.span.is_none() && self.watched.is_none() {
            return;
        }
        let head = read();
        self.record_target(&head.host, &head.path, table);
        if let Some(record) = &mut self.record {
            record.method = text(head.method.as_ref().map_or("", Method::as_str).as_bytes());
        }
        if let Some(watched) = &mut self.watched {
            watched.method = head.method;
        }
    }
}
