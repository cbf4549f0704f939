//! Keeps older versions from leading a mesh that has restrictions which they do not know.
//!
//! Such a leader would publish routes without them. It cannot be told so, but it never takes the lease while the stored
//! epoch has a word that it does not know. The leader therefore appends a marker to the epoch.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::intent::Listener;
use meshgate_core::object::{Object, ObjectChange, ObjectKind, ObjectRef, RoutePolicy, Spec};
use meshgate_core::snapshot::feature;

/// What a leader must know. Each includes the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Marker {
    #[default]
    None,
    /// Excludes 0.1.0.
    RoutePolicies,
    /// Excludes 0.2.0 too.
    AccessRules,
    /// Excludes 0.3.0 too.
    EdgeConditions,
    /// Excludes 0.3.0, which would close the routes that have a standby, and wake no workload.
    StandbyOrSleep,
}

/// The word that follows the epoch for each marker.
const WORDS: [(Marker, &str); 4] = [
    (Marker::RoutePolicies, "needs-route-policies"),
    (Marker::AccessRules, "needs-access-rules"),
    (Marker::EdgeConditions, "needs-edge-conditions"),
    (Marker::StandbyOrSleep, "needs-standby-or-sleep"),
];

/// Follows the marker, because older versions quote the text in their logs and advise deleting it.
const WARNING: &str =
    "(older versions would serve restricted routes open; see docs/guides/upgrade.md before removing this)";

const STANDBY_WARNING: &str = "(older versions would close routes with a standby, wake no workload, and may serve \
                               restricted routes open; see docs/guides/upgrade.md before removing this)";

/// The text that stores an epoch.
pub(crate) fn format_epoch(epoch: u64, marker: Marker) -> String {
    let word = WORDS.iter().find(|(known, _)| *known == marker);
    let warning = if marker == Marker::StandbyOrSleep { STANDBY_WARNING } else { WARNING };
    word.map_or_else(|| epoch.to_string(), |(_, word)| format!("{epoch} {word} {warning}"))
}

/// Reads an epoch and its marker. Returns `None` for anything else, such as the marker of a later version.
pub(crate) fn parse_epoch(text: &str) -> Option<(u64, Marker)> {
    let mut words = text.split_whitespace();
    let epoch = words.next()?.parse().ok()?;
    match words.next() {
        None => Some((epoch, Marker::None)),
        Some(word) => WORDS.iter().find(|(_, known)| *known == word).map(|(marker, _)| (epoch, *marker)),
    }
}

/// Tracks the restrictions that an older leader would ignore. An `ExtensionRef` in a rule is not one of them, because
/// older versions respond with 500 for that rule.
#[derive(Default)]
pub(crate) struct NewRestrictions {
    /// Restricting policies with `targetRefs`, and the owners of listeners with filters.
    attached: BTreeSet<ObjectRef>,
    /// The default policy of each GatewayParameters.
    defaults: BTreeMap<ObjectRef, ObjectRef>,
    /// The policies that have only settings.
    settings_only: BTreeSet<ObjectRef>,
    /// The objects with a restriction, a selector or a source of client addresses that 0.2.0 lacks.
    extended: BTreeSet<ObjectRef>,
    /// The policies with a restriction or a target that 0.3.0 lacks.
    with_edge_conditions: BTreeSet<ObjectRef>,
    /// The RoutePolicies with `backend.standby`.
    with_standby: BTreeSet<ObjectRef>,
}

impl NewRestrictions {
    /// Takes in the changes of one pass. Returns the marker that the epoch needs now.
    pub(crate) fn update(&mut self, changes: &[ObjectChange], refused: &BTreeSet<ObjectRef>) -> Marker {
        let has_filters = |listeners: &[Listener]| listeners.iter().any(|listener| !listener.filters.is_empty());
        for (object, now) in changes {
            self.attached.remove(object);
            self.defaults.remove(object);
            self.settings_only.remove(object);
            self.extended.remove(object);
            self.extended.extend(now.as_ref().filter(|now| has_restriction_of_0_3(now)).map(|_| object.clone()));
            self.with_edge_conditions.remove(object);
            self.with_edge_conditions
                .extend(now.as_ref().filter(|now| has_edge_conditions(now)).map(|_| object.clone()));
            self.with_standby.remove(object);
            self.with_standby.extend(now.as_ref().filter(|now| has_standby(now)).map(|_| object.clone()));
            let is_attached = match now.as_ref().map(|now| &now.spec) {
                Some(Spec::Gateway(gateway)) => has_filters(&gateway.listeners),
                Some(Spec::ListenerSet(set)) => has_filters(&set.listeners),
                Some(Spec::RoutePolicy(policy)) if restricts(policy) => !policy.targets.is_empty(),
                Some(Spec::RoutePolicy(_)) => {
                    self.settings_only.insert(object.clone());
                    false
                }
                Some(Spec::GatewayParameters(parameters)) => {
                    let policy = |name| ObjectRef::new(ObjectKind::RoutePolicy, &object.namespace, name);
                    self.defaults
                        .extend(parameters.default_policy.as_deref().map(|name| (object.clone(), policy(name))));
                    false
                }
                _ => false,
            };
            if is_attached {
                self.attached.insert(object.clone());
            }
        }
        if !self.with_standby.is_empty() {
            return Marker::StandbyOrSleep;
        }
        if !self.with_edge_conditions.is_empty() {
            return Marker::EdgeConditions;
        }
        if !self.extended.is_empty() {
            return Marker::AccessRules;
        }
        let has_policies = !self.attached.is_empty()
            || self.defaults.values().any(|policy| !self.settings_only.contains(policy))
            || refused.iter().any(|object| object.kind == ObjectKind::RoutePolicy);
        if has_policies { Marker::RoutePolicies } else { Marker::None }
    }
}

/// Whether an object has a restriction, a selector or a source of client addresses that 0.2.0 lacks.
fn has_restriction_of_0_3(object: &Object) -> bool {
    match &object.spec {
        Spec::RoutePolicy(policy) => !policy.needs.is_empty() || !policy.selectors.is_empty() && restricts(policy),
        Spec::GatewayParameters(parameters) => parameters.trusted_hops.is_some() || parameters.confines_gateways(),
        Spec::AuthorizationPolicy(declared) => !declared.policy.needs.is_empty(),
        _ => false,
    }
}

fn has_standby(object: &Object) -> bool {
    matches!(&object.spec, Spec::RoutePolicy(policy) if policy.settings.standby.is_some())
}

fn has_edge_conditions(object: &Object) -> bool {
    match &object.spec {
        Spec::AuthorizationPolicy(declared) => declared.policy.needs.contains(&feature::EDGE_CONDITIONS),
        Spec::RoutePolicy(policy) => policy.newer_fields.are_used(),
        _ => false,
    }
}

/// Whether a policy has more than settings.
pub(crate) fn restricts(policy: &RoutePolicy) -> bool {
    let RoutePolicy { filters, basic_auth, api_keys, jwt, oidc, broken, needs, .. } = policy;
    !filters.is_empty()
        || basic_auth.is_some()
        || api_keys.is_some()
        || jwt.is_some()
        || oidc.is_some()
        || broken.is_some()
        || !needs.is_empty()
}

#[cfg(test)]
mod tests {
    use meshgate_api::translation::translate;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_marked_epoch_is_not_a_number() {
        for marked in [Marker::None, Marker::RoutePolicies, Marker::AccessRules, Marker::EdgeConditions] {
            let text = format_epoch(7, marked);
            assert_eq!(parse_epoch(&format!("{text}\n")), Some((7, marked)));
            assert_eq!(text.parse::<u64>().is_err(), marked != Marker::None);
        }
        assert_eq!([parse_epoch(""), parse_epoch("seven"), parse_epoch("7 needs-something-newer")], [None; 3]);
    }

    #[test]
    fn only_restrictions_that_an_older_leader_would_ignore_count() {
        let mut restrictions = NewRestrictions::default();
        let mut put = |kind: &str, spec: Value| {
            let metadata = json!({"namespace": "shop", "name": "one"});
            let object =
                json!({"apiVersion": "meshgate.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec});
            let read = translate(object, "");
            restrictions.update(&[(read.name.unwrap(), Some(read.object.unwrap()))], &BTreeSet::new())
        };
        let (targets, addresses) = (json!([{"kind": "HTTPRoute", "name": "cart"}]), json!({"allow": ["10.0.0.0/8"]}));
        assert_eq!(put("RoutePolicy", json!({"targetRefs": targets, "addresses": addresses})), Marker::RoutePolicies);
        assert_eq!(
            put("RoutePolicy", json!({"addresses": addresses})),
            Marker::None,
            "only an ExtensionRef can use it"
        );
        assert_eq!(put("GatewayParameters", json!({"defaultPolicy": {"name": "one"}})), Marker::RoutePolicies);
        let selected = json!({"targetSelectors": [{"kind": "HTTPRoute"}], "addresses": addresses});
        assert_eq!(put("RoutePolicy", selected), Marker::AccessRules);
        assert_eq!(
            put("RoutePolicy", json!({"targetRefs": targets, "require": [{"claim": "sub"}]})),
            Marker::AccessRules
        );
        assert_eq!(put("RoutePolicy", json!({"targetRefs": targets, "timeouts": {"request": "5s"}})), Marker::None);
        for confined in [json!({"networkPolicy": {}}), json!({"nodeSelector": {"matchLabels": {"edge": "true"}}})] {
            assert_eq!(put("GatewayParameters", confined), Marker::AccessRules);
            assert_eq!(put("GatewayParameters", json!({})), Marker::None);
        }
        for (field, restricting, lifting) in [
            ("https", json!({"redirect": "WithListener"}), json!({"redirect": "Never"})),
            ("defaultMaxBodySize", json!("1Mi"), json!(0)),
        ] {
            assert_eq!(put("RoutePolicy", json!({"targetRefs": targets, field: restricting})), Marker::EdgeConditions);
            assert_eq!(put("RoutePolicy", json!({"targetRefs": targets, field: lifting})), Marker::None);
        }
        assert_eq!(put("RoutePolicy", json!({"maxConcurrentRequests": 5})), Marker::EdgeConditions);
        assert_eq!(put("RoutePolicy", json!({"targetRefs": targets, "accessLog": false})), Marker::None);
        let of_class = json!({"targetRefs": [{"kind": "IngressClass", "name": "web"}], "rules": [{}]});
        assert_eq!(put("AuthorizationPolicy", of_class), Marker::EdgeConditions);
        for (action, marker) in [("ALLOW", Marker::None), ("DENY", Marker::AccessRules)] {
            let spec = json!({"action": action, "targetRefs": [{"kind": "Pod", "selector": {}}], "rules": [{}]});
            assert_eq!(put("AuthorizationPolicy", spec), marker);
        }
    }
}
