//! The values of `append_action` in Envoy's `HeaderValueOption`, with which authorization services and endpoint pickers
//! change headers. The default, 0, leaves the decision to the field `append`.

pub(crate) const ADD_IF_ABSENT: i32 = 1;
pub(crate) const OVERWRITE_IF_EXISTS_OR_ADD: i32 = 2;
pub(crate) const OVERWRITE_IF_EXISTS: i32 = 3;
