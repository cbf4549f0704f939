//! The checks of the `snippet` target for Calico's selector expressions.

// Included by path, so that the targets need no instrumented build of the Kubernetes client.
#[path = "../../control/src/kubernetes/foreign_policies/expression.rs"]
mod expression;
#[cfg_attr(not(test), expect(dead_code, reason = "only the parser's part is used"))]
#[path = "../../control/src/kubernetes/foreign_policies/scope.rs"]
mod scope;

use std::collections::BTreeMap;

use self::expression::Subject;

/// A namespace that is wrongly ruled out would be enrolled past its policy.
pub(crate) fn check(text: &str) {
    let labels = BTreeMap::from([("team".to_owned(), "red".to_owned())]);
    for subject in [Subject::Namespace, Subject::Endpoint] {
        let scope = expression::scope(text, subject);
        if scope.may_select("shop", Some(&labels)) {
            assert!(scope.may_select("shop", None), "unknown labels rule it out");
        } else {
            let negation = expression::scope(&format!("!({text})"), subject);
            assert!(negation.may_select("shop", Some(&labels)), "the negation rules it out too");
        }
    }
}
