//! Why a host stays an Ingress, and how one that is converted differs.

use std::collections::BTreeSet;

/// The reason why a host cannot be converted. It is only shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle(pub String);

/// Changes in behavior that the converter knows of. None of them admits more clients.
pub type Caveats = BTreeSet<String>;

impl Obstacle {
    /// Neither an HTTPRoute nor a RoutePolicy can express `what`.
    pub fn no_equivalent(what: &str) -> Self {
        Obstacle(format!("no equivalent for {what}"))
    }
}

/// Fails if `what` is in use.
pub fn unsupported_if(is_used: bool, what: &str) -> Result<(), Obstacle> {
    if is_used { Err(Obstacle::no_equivalent(what)) } else { Ok(()) }
}
