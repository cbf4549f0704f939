//! The results of policy evaluation, and their names in metrics and logs.

use std::sync::Arc;

use crate::snapshot::HttpAttributes;

/// The result of evaluating policies for a flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyVerdict {
    /// All traffic is allowed.
    Allowed,
    /// Only HTTP requests that match one of these are allowed.
    Requests(Arc<[Arc<HttpAttributes>]>),
    /// All traffic is denied.
    Denied(Denial),
}

/// The reason that a flow or request is denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Denial {
    /// NetworkPolicies that select the client.
    Egress,
    /// NetworkPolicies that select the destination pod.
    Ingress,
    /// AuthorizationPolicies.
    Authorization,
    /// Egress NetworkPolicies exist, and the client is not a known pod.
    UnknownClient,
    /// Policies may apply to the destination pod, but only its name is known so far.
    UnknownPod,
}

impl Denial {
    const ALL: [Denial; 5] =
        [Denial::Egress, Denial::Ingress, Denial::Authorization, Denial::UnknownClient, Denial::UnknownPod];

    /// The inverse of [`Denial::name`].
    pub fn named(name: &str) -> Option<Self> {
        Denial::ALL.into_iter().find(|denial| denial.name() == name)
    }

    /// The kind of policy that caused the denial; `None` if it may be either kind.
    pub fn policy(self) -> Option<&'static str> {
        match self {
            Denial::Egress | Denial::Ingress | Denial::UnknownClient => Some("NetworkPolicy"),
            Denial::Authorization => Some("AuthorizationPolicy"),
            Denial::UnknownPod => None,
        }
    }

    /// The name used in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Denial::Egress => "denied_egress",
            Denial::Ingress => "denied_ingress",
            Denial::Authorization => "denied_authorization",
            Denial::UnknownClient => "denied_unknown_client",
            Denial::UnknownPod => "denied_unknown_pod",
        }
    }
}

impl PolicyVerdict {
    /// The intersection of two verdicts. Two request lists must be identical, or the result is a denial.
    pub(super) fn and(self, other: PolicyVerdict) -> PolicyVerdict {
        match (self, other) {
            (PolicyVerdict::Allowed, other) | (other, PolicyVerdict::Allowed) => other,
            // `UnknownPod` does not close open connections, so it must not mask a denial that does.
            (PolicyVerdict::Denied(Denial::UnknownPod), PolicyVerdict::Denied(other)) => PolicyVerdict::Denied(other),
            (PolicyVerdict::Denied(denial), _) | (_, PolicyVerdict::Denied(denial)) => PolicyVerdict::Denied(denial),
            (PolicyVerdict::Requests(any), PolicyVerdict::Requests(others)) if any == others => {
                PolicyVerdict::Requests(any)
            }
            (PolicyVerdict::Requests(_), PolicyVerdict::Requests(_)) => PolicyVerdict::Denied(Denial::Authorization),
        }
    }

    /// The union of two verdicts.
    pub(super) fn or(self, other: PolicyVerdict) -> PolicyVerdict {
        match (self, other) {
            (PolicyVerdict::Allowed, _) | (_, PolicyVerdict::Allowed) => PolicyVerdict::Allowed,
            (PolicyVerdict::Denied(_), other) | (other, PolicyVerdict::Denied(_)) => other,
            (PolicyVerdict::Requests(any), PolicyVerdict::Requests(others)) => PolicyVerdict::Requests(
                any.iter().chain(others.iter().filter(|it| !any.contains(it))).cloned().collect(),
            ),
        }
    }

    /// Applies the verdict to a request. `path` is normalised and has no query.
    ///
    /// # Errors
    /// The request is denied.
    pub fn of_request(&self, method: &str, path: &str) -> Result<(), Denial> {
        match self {
            PolicyVerdict::Allowed => Ok(()),
            PolicyVerdict::Requests(any) if any.iter().any(|http| http.hold_for(method, path)) => Ok(()),
            PolicyVerdict::Requests(_) => Err(Denial::Authorization),
            PolicyVerdict::Denied(denial) => Err(*denial),
        }
    }

    /// Applies the verdict to opaque (non-HTTP) traffic.
    ///
    /// # Errors
    /// The traffic is denied.
    pub fn of_bytes(&self) -> Result<(), Denial> {
        match self {
            PolicyVerdict::Allowed => Ok(()),
            PolicyVerdict::Requests(_) => Err(Denial::Authorization),
            PolicyVerdict::Denied(denial) => Err(*denial),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denials_are_known_by_their_names() {
        for (at, denial) in Denial::ALL.into_iter().enumerate() {
            // This match fails to compile when a variant is added, as a reminder to extend the list.
            let place = match denial {
                Denial::Egress => 0,
                Denial::Ingress => 1,
                Denial::Authorization => 2,
                Denial::UnknownClient => 3,
                Denial::UnknownPod => 4,
            };
            assert_eq!((place, Denial::named(denial.name())), (at, Some(denial)));
        }
        assert_eq!(Denial::named("ok"), None);
    }
}
