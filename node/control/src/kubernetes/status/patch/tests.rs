//! Tests that apply status patches and check the result.

use std::sync::LazyLock;

use meshgate_core::compile::{Condition, ServiceRequirements};
use meshgate_core::object::ObjectRef;
use meshgate_core::snapshot::{Key, Kind};

use super::*;

const OURS: &str = "meshgate.dev/gateway-controller";
const NOW: &str = "2026-11-24T02:00:00Z";
const BEFORE: &str = "2026-11-24T01:00:00Z";

static LIVE: LazyLock<Programmed> = LazyLock::new(Programmed::default);

fn facts(programmed: &Programmed) -> StatusInputs<'_> {
    StatusInputs { controller: OURS, now: NOW, programmed, addresses: None, bundle: None }
}

fn said(scope: &str, kind: &'static str, status: bool, reason: &'static str) -> Condition {
    Condition { scope: scope.into(), kind, status, reason, message: String::new() }
}

fn status(kind: ObjectKind, conditions: Vec<Condition>) -> ObjectStatus {
    let key = Key::new(Kind::Gateway, "ns", "o");
    let mut status = ObjectStatus::new(ObjectRef::new(kind, "ns", "o"), 3);
    status.key = Some(key.clone());
    status.gateway = Some(key);
    status.conditions = conditions;
    status
}

fn condition(kind: &str, status: &str, reason: &str, generation: u64, since: &str) -> Value {
    json!({
        "type": kind, "status": status, "reason": reason, "message": "",
        "observedGeneration": generation, "lastTransitionTime": since,
    })
}

/// Applies a patch as the API server does.
fn apply(present: &Value, patch: &Value) -> Value {
    let mut merged = present.as_object().cloned().unwrap_or_default();
    for (field, value) in patch.as_object().expect("an object") {
        let value = if value.is_object() { apply(&present[field], value) } else { value.clone() };
        merged.insert(field.clone(), value);
    }
    merged.into()
}

/// The status after a patch; a second one changes nothing.
fn after(status: &ObjectStatus, present: &Value, facts: StatusInputs<'_>) -> Value {
    let kind = status.object.kind;
    let now = status_patch(kind, Some(status), present, facts)
        .map_or_else(|| present.clone(), |patch| apply(present, &patch));
    let later = StatusInputs { now: "2026-11-24T03:00:00Z", ..facts };
    assert_eq!(status_patch(kind, Some(status), &now, later), None, "it is as it should be");
    now
}

fn gateway() -> ObjectStatus {
    let listener = |name: &str, kinds, attached| {
        let mut listener = ListenerStatus::default();
        listener.name = name.into();
        listener.port = 80;
        listener.kinds = kinds;
        listener.attached = attached;
        listener
    };
    let mut status = status(
        ObjectKind::Gateway,
        vec![
            said("", "Accepted", true, "Accepted"),
            said("a", "Accepted", false, "UnsupportedProtocol"),
            said("a", "Programmed", false, "Invalid"),
            said("b", "Accepted", true, "Accepted"),
        ],
    );
    status.listeners = vec![listener("b", vec![ObjectKind::HttpRoute], 2), listener("a", vec![], 0)];
    status
}

#[test]
fn a_gateway_says_it_all_at_once() {
    // The API server's default status has no generation and a timestamp long ago.
    let fresh = json!({"conditions": [
        {"type": "Accepted", "status": "Unknown", "reason": "Pending", "message": "Waiting for controller",
         "lastTransitionTime": "1970-01-01T00:00:00Z"},
        {"type": "Programmed", "status": "Unknown", "reason": "Pending", "message": "Waiting for controller",
         "lastTransitionTime": "1970-01-01T00:00:00Z"},
    ]});
    let addresses = Ok(vec![Address::Ip("10.0.0.1".parse().unwrap()), Address::Hostname("lb.example.com".into())]);
    let made = after(&gateway(), &fresh, StatusInputs { addresses: Some(&addresses), ..facts(&LIVE) });
    let group = "gateway.networking.k8s.io";
    let expected = json!({
        "addresses": [{"type": "IPAddress", "value": "10.0.0.1"}, {"type": "Hostname", "value": "lb.example.com"}],
        "conditions": [
            condition("Accepted", "True", "Accepted", 3, NOW),
            condition("Programmed", "True", "Programmed", 3, NOW),
        ],
        "listeners": [
            {"name": "b", "attachedRoutes": 2, "supportedKinds": [{"group": group, "kind": "HTTPRoute"}], "conditions": [
                condition("Accepted", "True", "Accepted", 3, NOW),
                condition("Programmed", "True", "Programmed", 3, NOW),
            ]},
            {"name": "a", "attachedRoutes": 0, "supportedKinds": [], "conditions": [
                condition("Accepted", "False", "UnsupportedProtocol", 3, NOW),
                condition("Programmed", "False", "Invalid", 3, NOW),
            ]},
        ],
    });
    assert_eq!(made, expected);
    assert_eq!(reported_live(ObjectKind::Gateway, &made, 3), Some(true));
    assert_eq!(reported_live(ObjectKind::Gateway, &made, 4), Some(false), "that was said of an earlier generation");
}

#[test]
fn programmed_says_who_is_missing_and_which_listener_is_not_bound() {
    let of = |programmed: &Programmed, addresses: Option<&Result<Vec<Address>, AddressError>>| {
        let made = after(&gateway(), &Value::Null, StatusInputs { addresses, ..facts(programmed) });
        let line = |conditions: &Value| {
            let found = conditions.as_array().unwrap().iter().find(|one| one["type"] == "Programmed").unwrap();
            ["status", "reason", "message"].map(|field| found[field].as_str().unwrap().to_owned()).join(" ")
        };
        [line(&made["conditions"]), line(&made["listeners"][0]["conditions"])]
    };
    let pending = Programmed { pending: Some("not acknowledged by n2".into()), ..Programmed::default() };
    assert_eq!(of(&pending, None), ["False Pending not acknowledged by n2"; 2]);
    let mut unbound = Programmed::default();
    unbound.unbound.insert("b".into(), "n1 can't listen".into());
    assert_eq!(
        of(&unbound, None),
        ["False Pending listener b: n1 can't listen", "False PortUnavailable n1 can't listen"]
    );
    let none = Err(AddressError { reason: "AddressNotAssigned", message: "the Service has no address".to_owned() });
    assert_eq!(of(&LIVE, Some(&none)), ["False AddressNotAssigned the Service has no address", "True Programmed "]);
}

#[test]
fn a_gateway_that_says_from_where_it_is_reached_is_told_whether_it_is() {
    let asks = ServiceRequirements { reach: Routability::Cluster, ..ServiceRequirements::default() };
    let mut gateway = gateway();
    gateway.service_requirements = Some(asks);
    let made = |addresses: &Result<Vec<Address>, AddressError>| {
        let made = after(&gateway, &Value::Null, StatusInputs { addresses: Some(addresses), ..facts(&LIVE) });
        let assigned = made["conditions"].as_array().unwrap().iter().find(|one| one["type"] == "AddressesAssigned");
        (assigned.unwrap()["status"].clone(), made["addresses"].clone())
    };
    let within = json!([{"type": "IPAddress", "value": "10.96.0.7", "routability": "Cluster"}]);
    assert_eq!(made(&Ok(vec![Address::Cluster([10, 96, 0, 7].into())])), (json!("True"), within));
    let none = Err(AddressError {
        reason: "AddressNotAssigned",
        message: "the Gateway's Service does not exist yet".to_owned(),
    });
    assert_eq!(made(&none), (json!("False"), Value::Null));
}

#[test]
fn a_gateway_keeps_its_addresses_while_no_node_serves_it() {
    let present = json!({"addresses": [{"type": "IPAddress", "value": "10.88.0.11"}]});
    let none = Err(AddressError { reason: "NoResources", message: "no node serves the Gateway".to_owned() });
    let made = after(&gateway(), &present, StatusInputs { addresses: Some(&none), ..facts(&LIVE) });
    assert_eq!(made["addresses"], present["addresses"]);
    let programmed = made["conditions"].as_array().unwrap().iter().find(|one| one["type"] == "Programmed").unwrap();
    assert_eq!(programmed["status"], "False");
}

#[test]
fn what_others_say_stays_and_time_moves_with_the_status_only() {
    let foreign = json!({"type": "example.com/Audited", "status": "True", "lastTransitionTime": BEFORE, "x": 1});
    let present = json!({
        "conditions": [
            condition("Accepted", "True", "ListenersNotValid", 2, BEFORE),
            foreign,
            condition("InsecureFrontendValidationMode", "True", "ConfigurationChanged", 2, BEFORE),
            condition("Programmed", "False", "Pending", 2, BEFORE),
        ],
        "theirs": {"a": 1},
    });
    let made = after(&gateway(), &present, facts(&LIVE));
    assert_eq!(
        made["conditions"],
        json!([
            condition("Accepted", "True", "Accepted", 3, BEFORE),
            foreign,
            condition("Programmed", "True", "Programmed", 3, NOW),
        ])
    );
    assert_eq!(made["theirs"], json!({"a": 1}));
    assert_eq!(status_patch(ObjectKind::Gateway, None, &present, facts(&LIVE)), None, "it is somebody else's");
}

fn reference(section: Option<&str>) -> ParentRef {
    ParentRef {
        group: "gateway.networking.k8s.io".into(),
        kind: "Gateway".into(),
        namespace: None,
        name: "g".into(),
        section_name: section.map(Into::into),
        port: None,
    }
}

fn route() -> ObjectStatus {
    let parent = |scope: &str, section| ParentStatus { scope: scope.into(), reference: reference(section) };
    let mut status = status(
        ObjectKind::HttpRoute,
        vec![said("ns/g", "Accepted", true, "Accepted"), said("ns/g/b", "Accepted", false, "NoMatchingParent")],
    );
    status.parents = vec![parent("ns/g/b", Some("b")), parent("ns/g", None)];
    status
}

#[test]
fn a_route_has_our_entries_beside_those_of_others() {
    let theirs = json!({
        "parentRef": {"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "g"},
        "controllerName": "example.com/other", "conditions": [condition("Accepted", "True", "Accepted", 1, BEFORE)],
    });
    let stale = json!({
        "parentRef": {"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "gone"},
        "controllerName": OURS, "conditions": [],
    });
    let parent = json!({"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "g"});
    let ours = json!({
        "parentRef": parent, "controllerName": OURS,
        "conditions": [condition("Accepted", "True", "Accepted", 2, BEFORE)],
    });
    let present = json!({"parents": [stale, theirs, ours]});
    let made = after(&route(), &present, facts(&LIVE));
    let section = json!({"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "g", "sectionName": "b"});
    assert_eq!(
        made["parents"],
        json!([
            theirs,
            {"parentRef": section, "controllerName": OURS,
             "conditions": [condition("Accepted", "False", "NoMatchingParent", 3, NOW)]},
            {"parentRef": parent, "controllerName": OURS,
             "conditions": [condition("Accepted", "True", "Accepted", 3, BEFORE)]},
        ])
    );

    let refused = Programmed { pending: Some("n2 holds it back: x".into()), refused: true, ..Programmed::default() };
    let held = after(&route(), &made, facts(&refused));
    assert_eq!(held["parents"][2]["conditions"][1]["type"], "meshgate.dev/HeldBack");
    assert_eq!(held["parents"][2]["conditions"][1]["message"], "n2 holds it back: x");
    assert_eq!(after(&route(), &held, facts(&LIVE)), made, "and then it is taken back");

    let taken_back = status_patch(ObjectKind::HttpRoute, None, &made, facts(&LIVE)).unwrap();
    assert_eq!(taken_back, json!({"parents": [theirs]}));
    assert_eq!(status_patch(ObjectKind::HttpRoute, None, &json!({"parents": [theirs]}), facts(&LIVE)), None);
    assert_eq!(status_patch(ObjectKind::HttpRoute, None, &Value::Null, facts(&LIVE)), None);
}

fn supports_version() -> ObjectStatus {
    status(ObjectKind::GatewayClass, vec![said("", "SupportedVersion", true, "SupportedVersion")])
}

#[test]
fn classes_list_features_and_ingresses_addresses() {
    let mut class = status(ObjectKind::GatewayClass, vec![said("", "Accepted", true, "Accepted")]);
    class.features = &["Gateway", "HTTPRoute"];
    let made = after(&class, &Value::Null, facts(&LIVE));
    assert_eq!(made["supportedFeatures"], json!([{"name": "Gateway"}, {"name": "HTTPRoute"}]));
    assert_eq!(made["conditions"].as_array().unwrap().len(), 1, "a class is not programmed");

    for (bundle, expected) in [("v1.6.3", "True"), ("v1.7.0", "True"), ("v1.8.0", "False"), ("v0.0.0-dev", "False")] {
        let made = after(&supports_version(), &Value::Null, StatusInputs { bundle: Some(bundle), ..facts(&LIVE) });
        assert_eq!(made["conditions"][0]["status"], expected, "{bundle}");
    }

    let ingress = status(ObjectKind::Ingress, vec![said("", "Accepted", true, "Accepted")]);
    assert_eq!(status_patch(ObjectKind::Ingress, Some(&ingress), &json!({"loadBalancer": {}}), facts(&LIVE)), None);
    let addresses = Ok(vec![Address::Ip("10.0.0.1".parse().unwrap())]);
    let made =
        after(&ingress, &json!({"loadBalancer": {}}), StatusInputs { addresses: Some(&addresses), ..facts(&LIVE) });
    assert_eq!(made, json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.1"}]}}));
    let none = Err(AddressError { reason: "AddressNotAssigned", message: "no Service yet".to_owned() });
    let made = after(&ingress, &made, StatusInputs { addresses: Some(&none), ..facts(&LIVE) });
    assert_eq!(made, json!({"loadBalancer": {"ingress": []}}));
}

#[test]
fn a_list_never_grows_beyond_what_the_api_server_takes() {
    let theirs: Vec<Value> =
        (0..MAX_PARENTS).map(|n| json!({"parentRef": {"name": n.to_string()}, "controllerName": "other"})).collect();
    let present = json!({ "parents": theirs });
    assert_eq!(status_patch(ObjectKind::HttpRoute, Some(&route()), &present, facts(&LIVE)), None);
}

#[test]
fn a_policy_has_our_ancestors_beside_those_of_others() {
    let theirs = json!({"ancestorRef": {"name": "g"}, "controllerName": "example.com/other", "conditions": []});
    let mut policy = status(ObjectKind::BackendTlsPolicy, vec![said("ns/g", "Accepted", false, "Conflicted")]);
    policy.parents = vec![ParentStatus { scope: "ns/g".into(), reference: reference(None) }];
    let made = after(&policy, &json!({"ancestors": [theirs]}), facts(&LIVE));
    assert_eq!(made["ancestors"][0], theirs);
    assert_eq!(made["ancestors"][1]["ancestorRef"]["name"], "g");
    assert_eq!(made["ancestors"][1]["conditions"], json!([condition("Accepted", "False", "Conflicted", 3, NOW)]));
    let taken_back = status_patch(ObjectKind::BackendTlsPolicy, None, &made, facts(&LIVE)).unwrap();
    assert_eq!(taken_back, json!({"ancestors": [theirs]}));
}

#[test]
fn only_a_policy_that_has_its_newer_fields_is_marked_as_intact() {
    let kind = ObjectKind::AuthorizationPolicy;
    let policy = |reason| status(kind, vec![said("", "NeedsCurrentCRD", true, reason)]);
    assert_eq!(after(&policy("FieldsLost"), &Value::Null, facts(&LIVE))["fieldsIntact"], Value::Null);
    let intact = policy("FieldsPresent");
    let written = after(&intact, &Value::Null, facts(&LIVE));
    assert_eq!(written["fieldsIntact"], true);
    let under_older_crd = json!({"conditions": written["conditions"]});
    assert_eq!(status_patch(kind, Some(&intact), &under_older_crd, facts(&LIVE)), None);
}
