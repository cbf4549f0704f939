//! Translates the `backendRefs` of an HTTPRoute or GRPCRoute rule, with their filters.

use meshgate_core::intent::BackendRef;

use super::backend_ref::reference;
use super::check::Checker;
use super::filters::{FilterOwner, filters};
use crate::types::BackendReference;

/// Translates the backends of the rule at `at`.
pub(super) fn backends(
    at: &str,
    refs: Vec<BackendReference>,
    unsupported: &mut Vec<(String, String)>,
    check: &mut Checker,
) -> Vec<BackendRef> {
    check.count(&format!("{at}.backendRefs"), refs.len(), 0, 16);
    let refs = refs.into_iter().enumerate();
    refs.map(|(i, item)| backend(&format!("{at}.backendRefs[{i}]"), i, item, unsupported, check)).collect()
}

fn backend(
    at: &str,
    index: usize,
    mut item: BackendReference,
    unsupported: &mut Vec<(String, String)>,
    check: &mut Checker,
) -> BackendRef {
    let within_rule = format!("backendRefs[{index}].");
    let filters =
        filters(&FilterOwner { at, within_rule: &within_rule }, std::mem::take(&mut item.filters), unsupported, check);
    BackendRef { filters, ..reference(at, item, check) }
}
