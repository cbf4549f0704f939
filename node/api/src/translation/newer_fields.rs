//! Refuses a policy whose restrictions an older CRD has dropped. See [`NewerFields`].

use meshgate_core::object::NewerFields;
use serde_json::Value;

use super::check::Checker;
use super::code;

/// Decides by the note that the reader of a cluster leaves in the status. `field` and `what` name the fields in a finding.
pub(super) fn check(value: &Value, are_present: bool, field: &str, what: &str, check: &mut Checker) -> NewerFields {
    if are_present {
        return NewerFields::Present;
    }
    if value["status"][NewerFields::CONDITION] != true {
        return NewerFields::Unused;
    }
    let message = format!(
        "has lost its {what} under an older CRD; install the current CRD and apply the policy with those fields again, \
         or delete the policy and create it anew"
    );
    check.refuse(code::REQUIRED, field, message);
    NewerFields::Lost
}
