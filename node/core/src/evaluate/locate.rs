//! Chooses a location as nginx does: an exact match, else the longest prefix if it is final, else the first regex, else
//! the longest prefix. The path of the route rule takes part as ingress-nginx would have written it.

use super::{Evaluation, Step};
use crate::snapshot::PathMatch;
use crate::snapshot::rules::{LocationMatch, Statement};

/// The rank of an exact match. That of a prefix is its length.
const EXACT: usize = usize::MAX;

/// The chosen location.
#[derive(Default)]
pub(super) struct Found<'t> {
    /// The blocks of the location and of those around it, from the outside.
    pub blocks: Vec<&'t [Statement]>,
    /// The outermost is that of the route rule.
    pub is_site: bool,
    /// No regex of an outer block is tried.
    is_final: bool,
}

impl<'t> Evaluation<'t, '_> {
    /// Searches a block. The route rule is among the locations of the host's block only.
    pub(super) fn locate(&mut self, block: &'t [Statement], is_host: bool) -> Step<Found<'t>> {
        let locations = block.iter().filter_map(|statement| match statement {
            Statement::Location(paths, inner) => Some((paths, inner.as_slice())),
            _ => None,
        });
        let site = self.site.path.filter(|_| is_host);
        let own = site.and_then(|path| self.rank(path)).map(|rank| (rank, false, self.site.statements, true));
        let literal = locations.clone().filter_map(|(paths, inner)| match paths {
            LocationMatch::Exact(path) if self.uri == *path => Some((EXACT, true, inner, false)),
            LocationMatch::Prefix(path) if self.uri.starts_with(path) => Some((path.len(), false, inner, false)),
            LocationMatch::FinalPrefix(path) if self.uri.starts_with(path) => Some((path.len(), true, inner, false)),
            _ => None,
        });
        let mut found = Found::default();
        if let Some((rank, is_final, inner, is_site)) = own.into_iter().chain(literal).max_by_key(|(rank, ..)| *rank) {
            found = self.enter(inner, is_site)?;
            found.is_final |= rank == EXACT;
            if found.is_final || is_final {
                return Ok(found);
            }
        }
        let uri = self.uri.clone();
        for (paths, inner) in locations {
            if let LocationMatch::Regex(pattern) = paths
                && self.search(pattern, &uri, true)?
            {
                return Ok(Found { is_final: true, ..self.enter(inner, false)? });
            }
        }
        if site.is_some() && own.is_none() {
            self.match_site();
            return self.enter(self.site.statements, true);
        }
        Ok(found)
    }

    fn enter(&mut self, block: &'t [Statement], is_site: bool) -> Step<Found<'t>> {
        let mut found = self.locate(block, false)?;
        found.blocks.insert(0, block);
        Ok(Found { is_site, ..found })
    }

    /// The rank of the route rule's path; `None` for a regex.
    fn rank(&self, path: &PathMatch) -> Option<usize> {
        match path {
            PathMatch::Exact(_) => Some(EXACT),
            // The prefix `/a` is the two locations `= /a` and `/a/`.
            PathMatch::Prefix(prefix) => {
                let prefix = super::uri::decode(prefix);
                let prefix = prefix.trim_end_matches('/');
                Some(if self.uri == prefix { EXACT } else { prefix.len() + 1 })
            }
            PathMatch::TextPrefix(prefix) => Some(super::uri::decode(prefix).len()),
            PathMatch::Regex(_) | PathMatch::RegexPrefix(_) | PathMatch::Rpc(_) => None,
        }
    }
}
