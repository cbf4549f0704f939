//! Runs the header filters and rewrites of a rule on messages that stay bytes.

use meshgate_core::filter::{apply_rewrite, modify_headers, modify_request_headers};
use meshgate_core::snapshot::{Filter, HeaderModifier};
use meshgate_core::table::Matched;
use meshgate_http::h1::{EncodedRequest, EncodedResponse};

/// The filters of a plain rule and of its chosen backend.
#[derive(Clone, Copy)]
pub(super) struct Edits<'t> {
    matched: &'t Matched<'t>,
    of_backend: &'t [Filter],
}

impl<'t> Edits<'t> {
    /// Returns `None` if there are no filters.
    #[inline]
    pub(super) fn of(matched: &'t Matched<'t>, backend: usize) -> Option<Self> {
        let of_backend = matched.action.backends.get(backend).map_or(&[][..], |backend| &backend.filters);
        (!matched.action.filters.is_empty() || !of_backend.is_empty()).then_some(Edits { matched, of_backend })
    }

    fn filters(self) -> impl Iterator<Item = &'t Filter> {
        self.matched.action.filters.iter().chain(self.of_backend)
    }

    /// The request as its pod gets it, which borrows `path` and `buffer`. Returns `None` if it needs the long path.
    pub(super) fn on_request<'a>(
        self,
        request: &EncodedRequest<'a>,
        path: &'a mut Option<String>,
        buffer: &'a mut Vec<u8>,
    ) -> Option<EncodedRequest<'a>> {
        if self.filters().all(|filter| matches!(filter, Filter::ResponseHeaders(_))) {
            return Some(request.clone());
        }
        let is_named = |name: &[u8]| {
            self.filters().any(|filter| match filter {
                Filter::RequestHeaders(modifier) => replaces(modifier, name),
                Filter::Rewrite(rewrite) => rewrite.hostname.is_some() && name == b"host",
                _ => false,
            })
        };
        let mut head = request.edit(is_named);
        for filter in self.filters() {
            match filter {
                Filter::RequestHeaders(modifier) => modify_request_headers(modifier, &mut head.fields),
                Filter::Rewrite(rewrite) => {
                    let current = path.as_deref().unwrap_or(request.path);
                    let rewritten = apply_rewrite(rewrite, current, self.matched.path(), &mut head.fields).ok()?;
                    *path = rewritten.or(path.take());
                }
                Filter::ResponseHeaders(_) => {}
                _ => return None,
            }
        }
        request.with(&head, path.as_deref().unwrap_or(request.path), buffer)
    }

    pub(super) fn on_response(self, response: &mut EncodedResponse) {
        let modifiers = || {
            self.filters().filter_map(|filter| if let Filter::ResponseHeaders(it) = filter { Some(it) } else { None })
        };
        if modifiers().next().is_some() {
            let is_named = |name: &[u8]| modifiers().any(|modifier| replaces(modifier, name));
            response.edit(is_named, |fields| modifiers().for_each(|modifier| modify_headers(modifier, fields)));
        }
    }
}

/// Whether a modifier sets or removes the field with this name. One that it only adds to can stay where it is.
fn replaces(modifier: &HeaderModifier, name: &[u8]) -> bool {
    let mut names = modifier.set.iter().map(|(name, _)| name).chain(&modifier.remove);
    names.any(|it| it.as_bytes().eq_ignore_ascii_case(name))
}
