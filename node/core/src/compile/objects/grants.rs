//! Cross-namespace permissions: ReferenceGrants and namespace label selectors.

use std::collections::BTreeMap;

use super::store::Objects;
use crate::intent::{LabelSelector, ObjectKind};

/// Returns whether an object of (kind, namespace) `from` may refer to (kind, namespace, name) `to`.
pub(crate) fn permitted(objects: &Objects, from: (ObjectKind, &str), to: (ObjectKind, &str, &str)) -> bool {
    let (kind, namespace, name) = to;
    from.1 == namespace || objects.grants(namespace).any(|grant| grant.allows(from, (kind, name)))
}

/// Returns whether a namespace's labels match a selector. `None` is treated as no labels.
pub(crate) fn selected(selector: &LabelSelector, labels: Option<&BTreeMap<String, String>>) -> bool {
    selector.selects_namespace(|name| labels.and_then(|labels| labels.get(name)).map(String::as_str))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::intent::LabelRequirement;

    #[test]
    fn selectors() {
        let labels = BTreeMap::from([("team".to_owned(), "red".to_owned())]);
        let red = || vec!["red".to_owned()];
        let team = || "team".to_owned();
        let other = || "other".to_owned();
        let cases = [
            (vec![], true, true),
            (vec![LabelRequirement::In(team(), red())], true, false),
            (vec![LabelRequirement::In(team(), vec![])], false, false),
            (vec![LabelRequirement::NotIn(team(), red())], false, true),
            (vec![LabelRequirement::NotIn(other(), red())], true, true),
            (vec![LabelRequirement::Exists(team())], true, false),
            (vec![LabelRequirement::DoesNotExist(team())], false, true),
            (vec![LabelRequirement::Exists(team()), LabelRequirement::Exists(other())], false, false),
        ];
        for (requirements, with, without) in cases {
            let selector = LabelSelector { requirements };
            assert_eq!(selected(&selector, Some(&labels)), with, "{selector:?}");
            assert_eq!(selected(&selector, None), without, "{selector:?} without labels");
        }
    }
}
