//! Keeps a request's trailers from passing for the headers that its filters set or check.

use std::sync::Arc;

use meshgate_core::table::AdmittedTraffic;
use meshgate_http::replay::Replay;

use super::request::Routed;

impl Routed<'_> {
    /// Filters a body's trailers for the request's listener and rule, and for the rules of `producers`.
    #[inline]
    pub(crate) fn without_checked_trailers(&self, producers: &[AdmittedTraffic], body: Replay) -> Replay {
        if !body.is_empty()
            && let Some(rules) = self.view.table.trailer_rules(&self.connection.gateway, self.matched, producers)
        {
            let table = Arc::clone(&self.local.context().table);
            let connection = Arc::clone(self.connection);
            body.filter_trailers(Box::new(move |fields| {
                table.load().remove_checked_trailers(&connection.gateway, &rules, fields);
            }));
        }
        body
    }
}
