//! Turns failed address and port allocations into findings and conditions.

use super::addresses::{Allotment, Effect};
use super::listeners::{Checked, declared_name};
use crate::compile::diagnostics::status::{ACCEPTED, ADDRESSES_ASSIGNED, PROGRAMMED, no};
use crate::compile::{Condition, Finding, codes};
use crate::intent::{Listener, Meta};

impl Checked {
    /// Removes the listeners whose port could not be allocated.
    pub(crate) fn lose(&mut self, meta: &Meta, declared: &[Listener], allotment: &Allotment) {
        let why = |listener: &crate::snapshot::Listener| {
            allotment.lost.get(&(listener.port, listener.protocol.transport())).cloned()
        };
        let lost = |listener| Some((declared_name(listener).to_owned(), why(listener)?));
        let lost: Vec<(String, String)> = self.listeners.iter().filter_map(lost).collect();
        self.listeners.retain(|listener| why(listener).is_none());
        for (name, message) in lost {
            let index = declared.iter().position(|listener| listener.name == name).unwrap_or_default();
            let field = format!("spec.listeners[{index}].port");
            self.findings.push(codes::PORT_UNAVAILABLE.at(&meta.object, field, message.clone()));
            let of_it = |condition: &Condition, kind| condition.scope == name && condition.kind == kind;
            let accepted = self.conditions.iter().any(|condition| of_it(condition, ACCEPTED) && condition.status);
            self.accepted -= usize::from(accepted);
            self.conditions.retain(|condition| !of_it(condition, ACCEPTED) && !of_it(condition, PROGRAMMED));
            self.conditions.push(no(&name, ACCEPTED, "PortUnavailable", message));
            self.conditions.push(no(&name, PROGRAMMED, "Invalid", "the listener is not accepted"));
            self.sections.iter_mut().filter(|section| section.name == name).for_each(|section| section.served = false);
        }
    }
}

/// Returns the findings about a Gateway's addresses.
pub(crate) fn findings(meta: &Meta, allotment: &Allotment) -> Vec<Finding> {
    let finding = |trouble: &super::addresses::Trouble| {
        trouble.code.at(&meta.object, trouble.field.clone(), trouble.message.clone())
    };
    allotment.troubles.iter().map(finding).collect()
}

/// Returns the Gateway conditions for its most severe address problem.
pub(crate) fn conditions(allotment: &Allotment) -> Vec<Condition> {
    let worst = allotment.troubles.iter().min_by_key(|trouble| trouble.effect);
    match worst.map(|trouble| (trouble.effect, trouble.message.as_str())) {
        Some((Effect::Unsupported, message)) => vec![
            no("", ACCEPTED, "UnsupportedAddress", message),
            no("", PROGRAMMED, "Invalid", "the Gateway is not accepted"),
        ],
        Some((Effect::Unroutable, message)) => {
            vec![no("", PROGRAMMED, "AddressNotAssigned", message), no("", ADDRESSES_ASSIGNED, "NotAssigned", message)]
        }
        Some((Effect::NotUsable, message)) => vec![no("", PROGRAMMED, "AddressNotUsable", message)],
        Some((Effect::NotAssigned, message)) => vec![no("", PROGRAMMED, "AddressNotAssigned", message)],
        Some((Effect::Nothing, _)) | None => Vec::new(),
    }
}
