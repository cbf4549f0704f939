//! A list of candidates in order of precedence. Thousands of routes may have regexes on one host, or share one path and
//! differ by header. The list is therefore stored in chunks that tables share, and a change copies one chunk.

use std::sync::Arc;

use smallvec::SmallVec;

use super::Candidate;

/// The maximum number of candidates per chunk.
const CHUNK_SIZE: usize = 128;

/// A sorted, chunked list. No chunk is empty.
#[derive(Clone, Debug, Default)]
pub(super) struct List(SmallVec<[Arc<Vec<Candidate>>; 1]>);

impl List {
    /// Whether the list has no candidates.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All candidates, highest precedence first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Candidate> {
        self.0.iter().flat_map(|piece| piece.iter())
    }

    /// Inserts a candidate in order. Returns false if it was already present.
    pub(super) fn put(&mut self, candidate: Candidate) -> bool {
        let (number, Err(at)) = self.locate(&candidate) else { return false };
        let Some(piece) = self.0.get_mut(number).map(Arc::make_mut) else {
            self.0.push(Arc::new(vec![candidate]));
            return true;
        };
        piece.insert(at, candidate);
        if piece.len() > CHUNK_SIZE {
            let behind = piece.split_off(CHUNK_SIZE / 2);
            self.0.insert(number + 1, Arc::new(behind));
        }
        true
    }

    /// Removes a candidate. Returns false if it was not present.
    pub(super) fn take(&mut self, candidate: &Candidate) -> bool {
        let (number, Ok(at)) = self.locate(candidate) else { return false };
        match self.0[number].len() {
            1 => _ = self.0.remove(number),
            _ => _ = Arc::make_mut(&mut self.0[number]).remove(at),
        }
        true
    }

    /// The index of a candidate's chunk, and the result of a binary search within it.
    fn locate(&self, candidate: &Candidate) -> (usize, Result<usize, usize>) {
        let order = |other: &Candidate| other.compiled().precedence.cmp(&candidate.compiled().precedence);
        let number = self.0.partition_point(|piece| order(&piece[0]).is_le()).saturating_sub(1);
        (number, self.0.get(number).map_or(Err(0), |piece| piece.binary_search_by(order)))
    }
}
