//! Replaces text in a response body, as nginx's `sub_filter` does.
//!
//! The texts may differ for each request, drop out after one match, and hold back only the start of a possible match.
//! A prebuilt automaton can do none of that, so the search is a plain scan with a limit on its work.

use http::HeaderMap;
use http::header::{ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, LAST_MODIFIED};

use super::Plan;
use super::reply::AsText;
use crate::snapshot::rules::{Statement, Substitution};
use crate::template::{RequestVariables, Template, Variables};

/// The most bytes that the texts and replacements of one response may expand to. Those that do not fit are left out.
const MAX_TEXTS: usize = 256 * 1024;

/// The bytes that one call compares and writes, roughly.
const SLICE: usize = 64 * 1024;

/// The state of the replacements in one body.
#[derive(Debug)]
pub struct Substituter {
    /// The texts that are still searched for, none of them empty, each with its replacement.
    pairs: Vec<(Vec<u8>, Vec<u8>)>,
    is_once: bool,
    /// The bytes with which a text may start.
    starts: [bool; 256],
}

impl<'t> Plan<'t> {
    /// The texts and replacements that apply.
    pub(super) fn replacements(&self) -> impl Iterator<Item = (&'t [Template], &'t [Template])> + use<'t> {
        let pair = |statement: &'t Statement| match statement {
            Statement::Substitute(Substitution::Replace(text, new)) => Some((text.as_slice(), new.as_slice())),
            _ => None,
        };
        let block = self.levels().rfind(|block| block.iter().any(|it| pair(it).is_some()));
        block.unwrap_or_default().iter().filter_map(pair)
    }

    /// If the body of this response is to be edited, corrects its headers and returns the editor.
    pub fn substitute(
        &self,
        (status, headers): (u16, &mut HeaderMap),
        variables: RequestVariables<'_>,
    ) -> Option<Substituter> {
        self.replacements().next()?;
        let is_encoded =
            headers.get(CONTENT_ENCODING).is_some_and(|it| !it.as_bytes().eq_ignore_ascii_case(b"identity"));
        let is_empty = headers.get(CONTENT_LENGTH).is_some_and(|length| length == "0");
        if matches!(status, ..200 | 204 | 206) || is_encoded || is_empty || !self.edits_type(headers) {
            return None;
        }
        let mut left = MAX_TEXTS;
        let pairs: Vec<_> = self
            .replacements()
            .filter_map(|(text, new)| {
                Some((join(text, &variables, &mut left)?, join(new, &AsText(variables), &mut left)?))
            })
            .filter(|(text, _)| !text.is_empty())
            .collect();
        if pairs.is_empty() {
            return None;
        }
        let keeps_validators = self.setting(|statement| match statement {
            Statement::Substitute(Substitution::KeepsValidators(is_on)) => Some(*is_on),
            _ => None,
        });
        correct_headers(headers, keeps_validators == Some(true));
        let is_once = self.setting(|statement| match statement {
            Statement::Substitute(Substitution::Once(is_on)) => Some(*is_on),
            _ => None,
        });
        Some(Substituter::new(pairs, is_once != Some(false)))
    }

    fn edits_type(&self, headers: &HeaderMap) -> bool {
        let value = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let media_type = value.split(';').next().unwrap_or_default().trim();
        let is_listed = self.levels().rev().find_map(|block| {
            let lists = block.iter().filter_map(|statement| match statement {
                Statement::Substitute(Substitution::Types(names)) => Some(names),
                _ => None,
            });
            lists.flatten().map(|name| name == "*" || name.eq_ignore_ascii_case(media_type)).max()
        });
        // A message of gRPC starts with its length.
        media_type.eq_ignore_ascii_case("text/html")
            || is_listed == Some(true) && !media_type.starts_with("application/grpc")
    }
}

/// Expands lines, unless they need more than the bytes that are `left`.
fn join(lines: &[Template], variables: &dyn Variables, left: &mut usize) -> Option<Vec<u8>> {
    let expand = |line: &Template| {
        let line = (*left > 0).then(|| line.expand(variables))??;
        *left = left.saturating_sub(line.len());
        (*left > 0).then_some(line)
    };
    Some(lines.iter().map(expand).collect::<Option<Vec<_>>>()?.join(&b'\n'))
}

/// Removes what describes the bytes of the original body.
fn correct_headers(headers: &mut HeaderMap, keeps_validators: bool) {
    headers.remove(CONTENT_LENGTH);
    headers.remove(ACCEPT_RANGES);
    if keeps_validators {
        crate::filter::weaken_etag(headers);
    } else {
        headers.remove(LAST_MODIFIED);
        headers.remove(ETAG);
    }
}

impl Substituter {
    fn new(pairs: Vec<(Vec<u8>, Vec<u8>)>, is_once: bool) -> Self {
        let mut starts = [false; 256];
        for first in pairs.iter().filter_map(|(text, _)| text.first()) {
            starts[usize::from(first.to_ascii_lowercase())] = true;
            starts[usize::from(first.to_ascii_uppercase())] = true;
        }
        Substituter { pairs, is_once, starts }
    }

    /// Whether the rest of the body stays as it is.
    pub fn is_done(&self) -> bool {
        self.pairs.is_empty()
    }

    /// Edits a limited start of `input`. Returns the output and the number of bytes used. That is 0 only if `input` is
    /// empty, if it is the start of a text, or if the editor [is done](Self::is_done).
    pub fn edit(&mut self, input: &[u8]) -> (Vec<u8>, usize) {
        let (mut output, mut rest, mut work) = (Vec::with_capacity(input.len().min(SLICE)), input, 0);
        while let Some(&first) = rest.first().filter(|_| work < SLICE && !self.is_done()) {
            let plain = rest.iter().take(SLICE).take_while(|byte| !self.starts[usize::from(**byte)]).count();
            if plain > 0 {
                let (plain, after) = rest.split_at(plain);
                output.extend_from_slice(plain);
                (rest, work) = (after, work + plain.len());
                continue;
            }
            // Of several texts that start here, the first in the snippet wins.
            let found = self.pairs.iter().enumerate().find(|(_, (text, _))| {
                let same = text.iter().zip(rest).take_while(|(a, b)| a.eq_ignore_ascii_case(b)).count();
                work += same + 1;
                same == text.len() || same == rest.len()
            });
            let Some((index, (text, new))) = found else {
                output.push(first);
                rest = rest.get(1..).unwrap_or_default();
                continue;
            };
            let Some(after) = rest.get(text.len()..) else { break };
            output.extend_from_slice(new);
            (rest, work) = (after, work + new.len());
            if self.is_once {
                self.pairs.remove(index);
            }
        }
        // Buffers count a frame by its length, so it must not hold much more.
        if output.len() < output.capacity() / 2 {
            output.shrink_to_fit();
        }
        (output, input.len() - rest.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_output_holds_little_memory() {
        let mut substituter = Substituter::new(vec![(b"a".to_vec(), b"b".to_vec())], true);
        let (output, used) = substituter.edit(&vec![b'a'; SLICE]);
        assert_eq!((output.as_slice(), used), (&b"b"[..], 1));
        assert!(output.capacity() < 64);
    }
}
