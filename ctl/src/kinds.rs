//! Object names as kubectl takes them: any case, plurals and short names, with or without a group.

use meshgate_core::intent::ObjectKind;

use crate::failure::Failure;

/// An object of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// `HTTPRoute`, `Gateway`, ...
    pub kind: &'static str,
    /// Empty for kinds without one.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

impl Object {
    /// Reads `kind/name` or `kind/namespace/name`; `namespace` is that of -n.
    pub fn parse(text: &str, namespace: Option<&str>) -> Result<Self, Failure> {
        let wrong = || Failure::Usage(format!("`{text}` is no object; try httproute/NAME or httproute/NAMESPACE/NAME"));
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
            (false, Some(_), _) => return Err(Failure::Usage(format!("a {kind} has no namespace: `{text}`"))),
            (true, Some(inner), Some(flag)) if inner != flag => {
                return Err(Failure::Usage(format!("`{text}` and -n {flag} name two namespaces")));
            }
            (true, inner, flag) => inner.or(flag).unwrap_or("default"),
        };
        Ok(Self { kind, namespace: namespace.to_owned(), name: name.to_owned() })
    }
}

/// Resolves a kind, plural or short name to the manifest's `kind` and whether it is namespaced.
fn resolve(text: &str) -> Result<(&'static str, bool), Failure> {
    // A ConfigMap cannot be named; wait for the object that refers to it.
    let kinds = || ObjectKind::ALL.iter().filter(|&&kind| kind != ObjectKind::ConfigMap);
    let bare = text.split('.').next().unwrap_or(text);
    let matches = |name: &&str| name.eq_ignore_ascii_case(bare);
    let found = kinds().find(|kind| [kind.name(), kind.plural()].iter().chain(kind.short_names()).any(matches));
    found.map(|kind| (kind.name(), kind.is_namespaced())).ok_or_else(|| {
        let known: Vec<String> = kinds().map(|kind| kind.name().to_ascii_lowercase()).collect();
        Failure::Usage(format!("`{text}` is no kind that meshgate reads; known: {}", known.join(", ")))
    })
}

/// `httproute/shop/cart`, as `meshctl wait` takes it.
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
