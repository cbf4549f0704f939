//! Turns failed address and port allocations into findings and conditions.

use super::addresses::{AddressEffect, Allocation};
use super::listeners::{ValidatedListeners, declared_name};
use crate::compile::diagnostics::status::{ACCEPTED, ADDRESSES_ASSIGNED, PROGRAMMED, condition_false};
use crate::compile::{Condition, codes};
use crate::intent::Listener;
use crate::object::{Finding, Meta};

impl ValidatedListeners {
    /// Removes the listeners whose port could not be allocated.
    pub(crate) fn remove_unavailable(&mut self, meta: &Meta, declared: &[Listener], allotment: &Allocation) {
        let why = |listener: &crate::snapshot::Listener| {
            allotment.unavailable_ports.get(&(listener.port, listener.protocol.transport())).cloned()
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
            self.conditions.push(condition_false(&name, ACCEPTED, "PortUnavailable", message));
            self.conditions.push(condition_false(&name, PROGRAMMED, "Invalid", "the listener is not accepted"));
            self.sections.iter_mut().filter(|section| section.name == name).for_each(|section| section.served = false);
        }
    }
}

/// Returns the findings about a Gateway's addresses.
pub(crate) fn findings(meta: &Meta, allotment: &Allocation) -> Vec<Finding> {
    let finding = |trouble: &super::addresses::AddressProblem| {
        trouble.code.at(&meta.object, trouble.field.clone(), trouble.message.clone())
    };
    allotment.problems.iter().map(finding).collect()
}

/// Returns the Gateway conditions for its most severe address problem.
pub(crate) fn conditions(allotment: &Allocation) -> Vec<Condition> {
    let worst = allotment.problems.iter().min_by_key(|trouble| trouble.effect);
    match worst.map(|trouble| (trouble.effect, trouble.message.as_str())) {
        Some((AddressEffect::Unsupported, message)) => vec![
            condition_false("", ACCEPTED, "UnsupportedAddress", message),
            condition_false("", PROGRAMMED, "Invalid", "the Gateway is not accepted"),
        ],
        Some((AddressEffect::Unroutable, message)) => {
            vec![
                condition_false("", PROGRAMMED, "AddressNotAssigned", message),
                condition_false("", ADDRESSES_ASSIGNED, "NotAssigned", message),
            ]
        }
        Some((AddressEffect::NotUsable, message)) => vec![condition_false("", PROGRAMMED, "AddressNotUsable", message)],
        Some((AddressEffect::NotAssigned, message)) => {
            vec![condition_false("", PROGRAMMED, "AddressNotAssigned", message)]
        }
        Some((AddressEffect::Nothing, _)) | None => Vec::new(),
    }
}
