//! The restrictions of a RoutePolicy that an older CRD drops.

use meshgate_api::translation::translate;
use meshgate_core::compile::{Allocations, Compiler, Settings};
use meshgate_core::object::{NewerFields, Spec};
use serde_json::{Value, json};

fn policy(spec: Value, status: Value) -> Value {
    let metadata = json!({"name": "web"});
    json!({"apiVersion": "meshgate.dev/v1alpha1", "kind": "RoutePolicy", "metadata": metadata, "spec": spec, "status": status})
}

#[test]
fn a_policy_that_has_lost_its_restrictions_to_an_older_crd_closes_its_targets() {
    let targets = json!([{"kind": "Gateway", "name": "web"}]);
    let read = |spec: Value, is_marked: bool| {
        let object = translate(policy(spec, json!({NewerFields::CONDITION: is_marked})), "").object.unwrap();
        let Spec::RoutePolicy(policy) = object.spec else { panic!() };
        (policy.newer_fields, policy.broken.is_some(), policy.targets.len())
    };
    let pruned = json!({"targetRefs": targets, "timeouts": {"idle": "1m"}});
    assert_eq!(read(pruned.clone(), false), (NewerFields::Unused, false, 1));
    assert_eq!(read(pruned, true), (NewerFields::Lost, true, 1));
    assert_eq!(read(json!({}), true), (NewerFields::Lost, true, 0), "an ExtensionRef may name it");
    let restored = json!({"targetRefs": targets, "defaultMaxBodySize": "1Mi"});
    assert_eq!(read(restored, true), (NewerFields::Present, false, 1));
}

#[test]
fn the_status_of_an_unused_policy_has_the_condition_too() {
    for (spec, is_marked, reason) in
        [(json!({"maxConcurrentRequests": 5}), false, NewerFields::PRESENT), (json!({}), true, "FieldsLost")]
    {
        let read = translate(policy(spec, json!({NewerFields::CONDITION: is_marked})), "");
        let mut compiler = Compiler::new(Settings::default(), Allocations::new());
        let compiled = compiler.compile(vec![(read.name.unwrap(), read.object)], Vec::new());
        let status = compiled.statuses[0].1.as_ref().unwrap();
        let condition = status.conditions.iter().find(|it| it.kind == NewerFields::CONDITION).unwrap();
        assert_eq!((condition.reason, &condition.scope), (reason, &status.parents[0].scope));
    }
}
