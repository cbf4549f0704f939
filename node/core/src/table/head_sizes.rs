//! Hosts that allow larger request heads. A head is read before its host is known, so a Gateway's connections read up to
//! the largest size that any of its hosts allows, and the host's own limit is checked afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::{StatusCode, request};

use super::route::CompiledRoute;
use super::{RequestHead, Table};
use crate::sanitize::{self, Canonical, Connection, Refused, RespelledHeaders};
use crate::snapshot::{Filter, Key, MovedHosts};

/// For each Gateway, how many attachments of routes ask for each size.
#[derive(Clone, Debug, Default)]
pub(super) struct HeadSizes(Arc<BTreeMap<Key, BTreeMap<usize, usize>>>);

impl HeadSizes {
    /// Records that a route was added, changed or removed.
    pub(super) fn replace(&mut self, before: Option<&CompiledRoute>, after: Option<&CompiledRoute>) {
        for (route, change) in [(before, -1), (after, 1)] {
            let Some((route, size)) = route.and_then(|route| Some((route, asked_by(route)?))) else { continue };
            let gateways = Arc::make_mut(&mut self.0);
            for attachment in &route.attachments {
                let sizes = gateways.entry(attachment.gateway.clone()).or_default();
                let count = sizes.entry(size).or_default();
                *count = count.saturating_add_signed(change);
                sizes.retain(|_, count| *count > 0);
            }
            gateways.retain(|_, sizes| !sizes.is_empty());
        }
    }
}

fn asked_by(route: &CompiledRoute) -> Option<usize> {
    let filters = route.all_rules().flat_map(|rule| rule.action.filters.iter());
    let sizes = filters.map(|filter| if let Filter::Rules(rules) = filter { rules.head_size() } else { 0 });
    sizes.max().filter(|size| *size > 0)
}

impl Table {
    /// The size of the largest request head that a connection to the Gateway must read. `usual` is its own limit.
    pub fn largest_head(&self, gateway: &Key, usual: usize) -> usize {
        let successor = self.moved_hosts(gateway).map(MovedHosts::gateway_key);
        let sizes = [gateway].into_iter().chain(&successor).filter_map(|gateway| self.head_sizes.0.get(gateway));
        sizes.filter_map(BTreeMap::last_key_value).fold(usual, |largest, (size, _)| largest.max(*size))
    }

    /// Like [`sanitize::request`], but a head may be as large as its host allows.
    ///
    /// # Errors
    /// As [`sanitize::request`].
    pub fn sanitize(
        &self,
        (gateway, port): (&Key, u16),
        parts: &mut request::Parts,
        (connection, sni): (&Connection, Option<&str>),
    ) -> Result<Canonical, Refused> {
        const TOO_LARGE: [StatusCode; 2] = [StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, StatusCode::URI_TOO_LONG];
        let mut result = sanitize::request(parts, connection);
        if let Err(refused) = result
            && TOO_LARGE.contains(&refused.status)
        {
            result = self.sanitize_large_head((gateway, port), parts, (connection, sni), refused);
        }
        if let Ok(canonical) = &result
            && parts.extensions.get::<RespelledHeaders>().is_some()
        {
            self.remove_guarded_spellings((gateway, port), canonical, parts);
        }
        result
    }

    /// Sanitizes a head that was `refused` for its size, with the limit of its host.
    #[cold]
    fn sanitize_large_head(
        &self,
        (gateway, port): (&Key, u16),
        parts: &mut request::Parts,
        (connection, sni): (&Connection, Option<&str>),
        refused: Refused,
    ) -> Result<Canonical, Refused> {
        let mut larger = connection.clone();
        larger.max_head = self.largest_head(gateway, connection.max_head);
        if larger.max_head == connection.max_head {
            return Err(refused);
        }
        let mut copy = parts.clone();
        let canonical = sanitize::request(&mut copy, &larger).map_err(|_| refused)?;
        let head = RequestHead::new(&canonical, &copy, sni, None);
        let holder = self.request_rules_of((gateway, port), &head, &self.decide(gateway, port, &head));
        let asked = holder.and_then(|holder| holder.request_rules()).map_or(0, |rules| rules.head_size());
        larger.max_head = asked.max(connection.max_head);
        sanitize::request(parts, &larger)
    }
}
