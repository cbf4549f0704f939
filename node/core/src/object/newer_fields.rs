//! Reveals that an older CRD has dropped a policy's restrictions.
//!
//! If a rollback restores the CRD of 0.3.0, the API server drops the fields that 0.4.0 has added, and the policy would
//! admit more. The status of a policy with such fields therefore has a condition, and a field beside it. The older CRD
//! drops the field too, but keeps the condition.

/// Whether a policy has restrictions that the CRD of 0.3.0 lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum NewerFields {
    /// It has none.
    #[default]
    Unused,
    /// Its manifest has some.
    Present,
    /// An older CRD has dropped them.
    Lost,
}

impl NewerFields {
    /// The type of the status condition.
    pub const CONDITION: &str = "NeedsCurrentCRD";
    /// The reason of the condition while nothing is lost.
    pub const PRESENT: &str = "FieldsPresent";
    /// The field of the status that is written with the reason [`Self::PRESENT`].
    pub const INTACT: &str = "fieldsIntact";

    /// Whether the policy has such restrictions, or is meant to.
    pub fn are_used(self) -> bool {
        self != NewerFields::Unused
    }
}
