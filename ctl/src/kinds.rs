//! Parses object references as kubectl does: a kind in any case, a plural or a short name, with an optional group.

use meshgate_core::intent::ObjectKind;

use crate::failure::Failure;

/// An object named on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// `HTTPRoute`, `Gateway`, ...
    pub kind: &'static str,
    /// Empty for cluster-scoped kinds.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

impl Object {
    /// Parses `kind/name` or `kind/namespace/name`. `namespace` is the value of `-n`.
    pub fn parse(text: &str, namespace: Option<&str>) -> Result<Self, Failure> {
        let wrong = || {
            Failure::Usage(format!(
                "`{text}` is not an object reference; try httproute/NAME or httproute/NAMESPACE/NAME"
            ))
        };
        let parts: Vec<&str> = text.split('/').collect();
        if parts.iter().any(|part| part.is_empty()) {
            return Err(wrong());
        }
        let (kind, inner, name) = match parts[..] {
            [kind, name] => (kind, None, name),
            [kind, inner, name] => (kind, Some(inner), name),
            _ => return Err(wrong()),
        };
        let (kind, namespaced) = resolve(kind)?;
        let namespace = match (namespaced, inner, namespace) {
            (false, None, _) => "",
            (false, Some(_), _) => {
                return Err(Failure::Usage(format!("{kind} is cluster-scoped and takes no namespace: `{text}`")));
            }
            (true, Some(inner), Some(flag)) if inner != flag => {
                return Err(Failure::Usage(format!("`{text}` and -n {flag} specify different namespaces")));
            }
            (true, inner, flag) => inner.or(flag).unwrap_or("default"),
        };
        Ok(Self { kind, namespace: namespace.to_owned(), name: name.to_owned() })
    }
}

/// Resolves a kind, plural or short name to the manifest's `kind` and whether it is namespaced.
fn resolve(text: &str) -> Result<(&'static str, bool), Failure> {
    // A ConfigMap cannot be named; wait for the object that refers to it.
    let kinds = || ObjectKind::ALL.iter().filter(|&&kind| kind != ObjectKind::ConfigMap && kind.is_supported());
    let bare = text.split('.').next().unwrap_or(text);
    let matches = |name: &&str| name.eq_ignore_ascii_case(bare);
    let found = kinds().find(|kind| [kind.name(), kind.plural()].iter().chain(kind.short_names()).any(matches));
    found.map(|kind| (kind.name(), kind.is_namespaced())).ok_or_else(|| {
        let known: Vec<String> = kinds().map(|kind| kind.name().to_ascii_lowercase()).collect();
        Failure::Usage(format!("`{text}` is not a supported kind; supported kinds: {}", known.join(", ")))
    })
}

/// Formats a reference such as `httproute/shop/cart`, which `meshctl wait` accepts.
pub fn reference(kind: &str, namespace: &str, name: &str) -> String {
    let kind = kind.to_ascii_lowercase();
    if namespace.is_empty() { format!("{kind}/{name}") } else { format!("{kind}/{namespace}/{name}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str, namespace: Option<&str>) -> Option<String> {
        let object = Object::parse(text, namespace).ok()?;
        Some(format!("{} {} {}", object.kind, object.namespace, object.name))
    }

    #[test]
    fn names_as_in_kubectl() {
        for kind in ["httproute", "HTTPRoute", "httproutes", "hr", "httproutes.gateway.networking.k8s.io"] {
            assert_eq!(parsed(&format!("{kind}/shop/cart"), None).as_deref(), Some("HTTPRoute shop cart"));
        }
        assert_eq!(parsed("gtw/edge", Some("infra")).as_deref(), Some("Gateway infra edge"));
        assert_eq!(parsed("ing/edge", None).as_deref(), Some("Ingress default edge"));
        assert_eq!(parsed("hr/shop/cart", Some("shop")).as_deref(), Some("HTTPRoute shop cart"));
        assert_eq!(parsed("gc/meshgate", Some("shop")).as_deref(), Some("GatewayClass  meshgate"));
    }

    #[test]
    fn what_is_no_object() {
        for text in ["cart", "hr/", "hr//cart", "hr/a/b/c", "deployment/cart", "gc/shop/meshgate"] {
            assert_eq!(parsed(text, None), None, "{text}");
        }
        assert_eq!(parsed("hr/shop/cart", Some("other")), None);
    }
}
