//! The public items of earlier releases that the programs no longer use: aliases, and a facade with the released types
//! of objects and resources. The facade converts, calls the current code and converts back. See
//! `docs/design/compatibility.md`.

#![allow(missing_docs)]
#![allow(clippy::needless_update, reason = "a new field must compile without a change to the conversions")]

mod compiler;
pub(crate) mod copies;
mod needs;
mod object_extensions;
mod object_kind;
mod object_methods;
mod object_to_current;
mod object_to_released;
mod objects;
mod resource_conversion;
mod resource_extensions;
mod resources;
mod table_methods;

use std::panic::{RefUnwindSafe, UnwindSafe};

use http::request;

use crate::balance::{EndpointState, RetryBudget};
use crate::route_regex::RegexCache;
use crate::snapshot::Key;
use crate::table::{RuleExtension, Table};

// These types were unwind safe in 0.1.0. Their locks no longer poison, so the compiler does not infer it.
impl RefUnwindSafe for EndpointState {}
impl RefUnwindSafe for RegexCache {}
impl UnwindSafe for RegexCache {}
impl RefUnwindSafe for RetryBudget {}

/// Memory prefetch hints. They have no effect.
pub mod prefetch {
    use std::sync::Arc;

    /// Does nothing.
    pub fn counts<T: ?Sized>(_shared: &Arc<T>) {}

    /// Does nothing.
    pub fn whole<T>(_shared: &Arc<T>) {}
}

/// Functions over lists of filters. The proxy runs its filter pipeline instead.
pub(crate) mod filter {
    use http::HeaderMap;

    use crate::filter::{MatchedPath, apply_rewrite, modify_headers};
    use crate::sanitize::Refused;
    use crate::snapshot::{BackendTarget, Cors, Filter, Redirect};

    /// The mirror targets sampled for a request. `random` returns one uniformly distributed number per mirror.
    pub fn mirrors(filters: &[Filter], mut random: impl FnMut() -> u32) -> impl Iterator<Item = &BackendTarget> {
        filters.iter().filter_map(move |filter| match filter {
            Filter::Mirror(mirror) => mirror.samples(random()).then_some(&mirror.target),
            _ => None,
        })
    }

    /// The maximum size of a request body in bytes, if there is a limit.
    pub fn body_size(filters: &[Filter]) -> Option<u64> {
        filters.iter().find_map(Filter::body_limit)
    }

    /// The redirect that applies to a request, if any. `tls` tells whether the client used TLS.
    pub fn redirect(filters: &[Filter], tls: impl Fn() -> bool) -> Option<&Redirect> {
        filters.iter().find_map(|filter| match filter {
            Filter::Redirect(redirect) if !(redirect.unless_tls && tls()) => Some(redirect),
            _ => None,
        })
    }

    /// Applies the request-side filters to the headers and returns the rewritten path, if any. A rewritten host is stored
    /// in `Host`. If there are several rewrites, each starts from `path` and the last one wins.
    ///
    /// # Errors
    /// The client's path would escape a rewrite template.
    pub fn apply_request(
        filters: &[Filter],
        path: &str,
        matched: MatchedPath<'_>,
        headers: &mut HeaderMap,
    ) -> Result<Option<String>, Refused> {
        let mut result = None;
        for filter in filters {
            match filter {
                Filter::RequestHeaders(modifier) => modify_headers(modifier, headers),
                Filter::Rewrite(rewrite) => result = apply_rewrite(rewrite, path, matched, headers)?.or(result),
                _ => {}
            }
        }
        Ok(result)
    }

    /// Applies the response-side filters.
    pub fn apply_response(filters: &[Filter], headers: &mut HeaderMap) {
        for filter in filters {
            if let Filter::ResponseHeaders(modifier) = filter {
                modify_headers(modifier, headers);
            }
        }
    }

    /// The policy of a rule, if it has one.
    pub fn cors(filters: &[Filter]) -> Option<&Cors> {
        filters.iter().find_map(|filter| match filter {
            Filter::Cors(cors) => Some(cors),
            _ => None,
        })
    }
}

impl Table {
    /// Does nothing: [`Table::decide`] needs no prefetch hint.
    #[doc(hidden)]
    pub fn foresee(&self, _gateway: &Key, _port: u16, _request: &request::Parts) {}
}

impl RuleExtension {
    /// Does nothing: the slot needs no prefetch hint.
    #[doc(hidden)]
    pub fn prefetch(&self) {}
}

pub(crate) mod balance {
    pub use crate::balance::PickRequest as Asked;
}

pub(crate) mod client_hello {
    pub use crate::client_hello::HelloScan as Hello;
}

pub(crate) mod compile {
    pub use super::compiler::{
        Compiled, ListenerStatus, ObjectChange, ObjectStatus, RejectionChange, is_for_older_peers,
        restore_certificates, served_name,
    };
    pub use crate::compile::ObjectChange as Change;
    pub use crate::compile::{
        RejectionChange as Refused, Routability as Reach, ServiceRequirements as Asks, restore_certificates as recall,
    };
}

pub(crate) mod evaluate {
    use crate::evaluate::{Plan, replay_subrequest};
    use crate::snapshot::rules::Statement;
    use crate::template::RequestVariables;

    /// [`replay_subrequest`] without an earlier run.
    pub fn run_subrequest<'t>(statements: &'t [Statement], request: RequestVariables<'_>) -> Plan<'t> {
        replay_subrequest(statements, request, &Plan::default())
    }
}

pub mod expression {
    pub use crate::route_regex::{Groups, RegexCache as Expressions, RegexContext as Place, RouteRegex as Expression};
}

pub(crate) mod intent {
    pub use super::object_extensions::{NamedBackend, ObjectExtensions, TargetSelector};
    pub use super::object_kind::ObjectKind;
    pub use super::objects::{
        AuthorizationPolicy, BasicAuthPolicy, ConfigMap, ControllerSettings, Finding, Gateway, GatewayParameters,
        HttpRoute, Ingress, IngressParameters, Meta, Object, ObjectRef, ObjectRejection, OidcPolicy, Pod, RoutePolicy,
        Service, Spec, StreamTarget,
    };
    pub use crate::intent::{
        BasicAuthOptions as PasswordsFrom, ExternalAuthOptions as AuthFrom, ObjectRejection as Refusal,
        RestoredEffects as Recalled, UpstreamTlsOptions as PodTls,
    };
}

pub(crate) mod replica {
    pub use crate::replica::FollowerState as Serving;
    pub use crate::replica::{
        AppliedState as Held, CrashOutcome as Death, LeaseAction as Attempt, LeaseRecord as Record,
        OfferRejection as Refusal, OfferVerdict as Verdict, ReplicaAction as Next, ReplicaEvent as Event,
        ResourceFingerprint as Pair, SILENCE_TIMEOUT as SILENCE, STALL_TIMEOUT as PATIENCE, SlotDecision as Turn,
        SnapshotSlots as Turns, SourceBackoff as Troubles, SourceDecision as Stay, SyncEnd as End, SyncStep as After,
        compare_offer as judge,
    };
}

pub(crate) mod session {
    pub use crate::session::SessionToken as Session;
}

pub(crate) mod snapshot {
    pub use super::resource_extensions::{ExtendedChange, ExtendedResource, ExtendedSettings, Extensions};
    pub use super::resources::{AuthorizationPolicy, Gateway, Resource, Route, Service};
    pub use crate::snapshot::{SnapshotHeader as Head, SnapshotId as HeadId};
}

pub(crate) mod table {
    pub use super::table_methods::ResourceChange;
    pub use crate::table::CapturedAddresses as Captured;
    pub use crate::table::ListenerRequirements as Listening;
    pub use crate::table::LocalEndpointState as Hosted;
    pub use crate::table::MatchOutcome as Tried;
    pub use crate::table::ResourceChange as Change;
    pub use crate::table::{
        HeldResource as Held, Layer4Match as Met, Locality as Place, Mismatch as Lack, PodSet as Population,
        PolicyVerdict as Verdict, RouteExplanation as Explained, RuleExtension as Beside,
    };
}
