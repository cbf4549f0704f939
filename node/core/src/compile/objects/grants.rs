//! Cross-namespace permissions: ReferenceGrants and namespace label selectors.

use super::store::Objects;
use crate::intent::LabelSelector;
use crate::object::{ObjectKind, ObjectLabels, ObjectRef, Spec};

/// Returns whether an object of (kind, namespace) `from` may refer to (kind, namespace, name) `to`.
pub(crate) fn permitted(objects: &Objects, from: (ObjectKind, &str), to: (ObjectKind, &str, &str)) -> bool {
    let (kind, namespace, name) = to;
    from.1 == namespace || objects.grants(namespace).any(|grant| grant.permits(from, (kind, name)))
}

/// Checks that an object may use a Secret or ConfigMap. The error names it, and says how to allow it.
pub(crate) fn may_use(objects: &Objects, from: &ObjectRef, to: (ObjectKind, &str, &str)) -> Result<(), String> {
    let ((kind, namespace, name), own) = (to, &*from.namespace);
    if permitted(objects, (from.kind, own), to) || class_allows_other_namespaces(objects, from) == Some(true) {
        return Ok(());
    }
    let or = match from.kind {
        ObjectKind::Ingress => ", or the class's ConfigMap must set allow-cross-namespace-resources to \"true\"",
        _ => "",
    };
    Err(format!(
        "{} {namespace}/{name} is in another namespace; a ReferenceGrant in {namespace} must allow the kind {} of \
         {own} to use it{or}",
        kind.name(),
        from.kind.name()
    ))
}

/// `allow-cross-namespace-resources` of an Ingress's class. `None` for other objects, and without a ConfigMap.
fn class_allows_other_namespaces(objects: &Objects, from: &ObjectRef) -> Option<bool> {
    let Spec::Ingress(ingress) = &objects.get(from.kind, &from.namespace, &from.name)?.spec else { return None };
    let (_, class) = ingress.serving_class(|| objects.ingress_classes())?;
    let kind = ObjectKind::GatewayParameters;
    let named = class.parameters.as_ref().filter(|named| named.kind == kind.name() && named.group == kind.group())?;
    let Spec::GatewayParameters(parameters) = &objects.get(kind, named.namespace.as_deref()?, &named.name)?.spec else {
        return None;
    };
    let map = parameters.ingress.config_map.as_ref()?;
    Some(objects.config_map(&map.namespace, &map.name)?.settings.allows_other_namespaces)
}

/// Returns whether a namespace's labels match a selector. `None` is treated as no labels.
pub(crate) fn selected(selector: &LabelSelector, labels: Option<&ObjectLabels>) -> bool {
    selector.selects_namespace(|name| labels.and_then(|labels| labels.get(name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::intent::LabelRequirement;

    #[test]
    fn selectors() {
        let labels = ObjectLabels::from_iter([("team", "red")]);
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
