//! Spells objects as `kind/namespace/name`, and parses such references as kubectl does: a kind in any case, a plural or a
//! short name, with an optional group.

pub use meshgate_core::compile::reference;
use meshgate_core::object::ObjectKind;
use meshgate_core::snapshot::Key;

use crate::failure::Failure;

/// The kinds that have rules.
pub const ROUTE_KINDS: [&str; 6] = ["HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "UDPRoute", "Ingress"];

/// The kinds whose endpoints can be listed by their names.
pub const SERVICE_KINDS: [&str; 3] = ["Service", "ServiceImport", "InferencePool"];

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
        // A ConfigMap cannot be named; wait for the object that refers to it.
        Self::parse_among(text, namespace, |kind| *kind != ObjectKind::ConfigMap && kind.is_supported())
    }

    /// Like [`Object::parse`], also for the kinds that meshgate reads but does not serve.
    pub fn parse_any(text: &str, namespace: Option<&str>) -> Result<Self, Failure> {
        Self::parse_among(text, namespace, |_| true)
    }

    /// Whether these parts name this object.
    pub fn is(&self, kind: &str, namespace: &str, name: &str) -> bool {
        self.kind == kind && self.namespace == namespace && self.name == name
    }

    fn parse_among(text: &str, namespace: Option<&str>, is_allowed: fn(&ObjectKind) -> bool) -> Result<Self, Failure> {
        let wrong = || {
            Failure::Usage(format!(
                "`{text}` is not an object reference; try httproute/NAME or httproute/NAMESPACE/NAME"
            ))
        };
        // The name of a ClusterTrustBundle may end with a colon and a number.
        let is_bundle = text.split('/').next().and_then(find) == Some(ObjectKind::ClusterTrustBundle);
        let parts: Vec<&str> = if is_bundle { text } else { split_number(text).0 }.split('/').collect();
        if parts.iter().any(|part| part.is_empty()) {
            return Err(wrong());
        }
        let (kind, inner, name) = match parts[..] {
            [kind, name] => (kind, None, name),
            [kind, inner, name] => (kind, Some(inner), name),
            _ => return Err(wrong()),
        };
        let resolved = resolve(kind, is_allowed)?;
        let kind = resolved.name();
        let namespace = match (resolved.is_namespaced(), inner, namespace) {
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

/// An object that a filter names, perhaps without its kind or namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selector {
    /// `HTTPRoute`, `Service`, ...
    pub kind: Option<&'static str>,
    /// Its namespace.
    pub namespace: Option<String>,
    /// Its name.
    pub name: String,
    /// The rule after `#`, or the port after `:`.
    pub number: Option<u32>,
}

impl Selector {
    /// Parses `kind/namespace/name`, `kind/name`, `namespace/name` or `name`, where the kind is one of `kinds`.
    pub fn parse(text: &str, kinds: &[&str]) -> Result<Self, String> {
        let wrong =
            || format!("expected NAME, NAMESPACE/NAME or KIND/NAMESPACE/NAME, for the kind {}", kinds.join(" or "));
        let known = |kind: &str| find(kind).map(ObjectKind::name).filter(|kind| kinds.contains(kind));
        let (text, number) = split_number(text);
        let (kind, namespace, name) = match text.split('/').collect::<Vec<_>>()[..] {
            [name] => (None, None, name),
            [kind, name] if known(kind).is_some() => (known(kind), None, name),
            [namespace, name] => (None, Some(namespace), name),
            [kind, namespace, name] => (Some(known(kind).ok_or_else(wrong)?), Some(namespace), name),
            _ => return Err(wrong()),
        };
        if name.is_empty() || namespace == Some("") {
            return Err(wrong());
        }
        Ok(Self { kind, namespace: namespace.map(str::to_owned), name: name.to_owned(), number })
    }

    /// Parses a route of any kind, an Ingress, or an implicit route such as `service/shop/cart:80`.
    pub fn route(text: &str) -> Result<Self, String> {
        if let ["service", namespace, name] = text.split('/').collect::<Vec<_>>()[..]
            && name.contains(':')
        {
            let name = name.trim_end_matches("#0").to_owned();
            return Ok(Self { kind: Some("Service"), namespace: Some(namespace.to_owned()), name, number: None });
        }
        Self::parse(text, &ROUTE_KINDS)
    }

    /// `namespace/name` or `name`, as peers expect it.
    pub fn filter(&self) -> String {
        self.namespace.as_ref().map_or_else(|| self.name.clone(), |namespace| format!("{namespace}/{}", self.name))
    }
}

/// Converts the value of `--gateway` to what peers expect. Of two parts, the first is a namespace unless it is
/// `ingressclass`, because `gateway` is a common name for a namespace.
pub fn parent_filter(text: &str) -> Result<String, String> {
    match text.split('/').collect::<Vec<_>>()[..] {
        ["ingressclass", name] => Ok(format!("/{name}")),
        [_] | [_, _] => Ok(text.to_owned()),
        _ => Selector::parse(text, &["Gateway", "Service"]).map(|selector| selector.filter()),
    }
}

/// Splits off the rule of `httproute/shop/cart#2`, or the port of `service/shop/cart:80`.
fn split_number(text: &str) -> (&str, Option<u32>) {
    let split = text.rsplit_once(['#', ':']).and_then(|(object, number)| Some((object, Some(number.parse().ok()?))));
    split.unwrap_or((text, None))
}

/// The kind with this name, plural or short name.
pub fn find(text: &str) -> Option<ObjectKind> {
    let bare = text.split('.').next().unwrap_or(text);
    let matches = |name: &&str| name.eq_ignore_ascii_case(bare);
    ObjectKind::ALL
        .iter()
        .copied()
        .find(|kind| [kind.name(), kind.plural()].iter().chain(kind.short_names()).any(matches))
}

/// Like [`find`], with an error that lists the kinds that are allowed.
fn resolve(text: &str, is_allowed: fn(&ObjectKind) -> bool) -> Result<ObjectKind, Failure> {
    find(text).filter(is_allowed).ok_or_else(|| {
        let allowed = ObjectKind::ALL.iter().copied().filter(is_allowed);
        let known: Vec<String> = allowed.map(|kind| kind.name().to_ascii_lowercase()).collect();
        Failure::Usage(format!("`{text}` is not a supported kind; supported kinds: {}", known.join(", ")))
    })
}

/// The reference to a route's parent. Peers describe an IngressClass as a Gateway without a namespace.
pub fn parent(kind: &str, namespace: &str, name: &str) -> String {
    reference(if kind == "Gateway" && namespace.is_empty() { "IngressClass" } else { kind }, namespace, name)
}

/// The reference to a backend that peers spell as `namespace/name:port`.
pub fn backend(backend: &str) -> String {
    reference("Service", "", backend)
}

/// The name by which peers know an object of one of the [`SERVICE_KINDS`].
pub fn service_name(kind: &str, name: &str) -> String {
    let suffix = Key::SERVICE_SUFFIXES.into_iter().find(|(own, _)| *own == kind).map_or("", |(_, suffix)| suffix);
    format!("{name}{suffix}")
}

/// The namespace in a [`reference()`].
pub fn namespace_of(reference: &str) -> Option<&str> {
    reference.split_once('/')?.1.split_once('/').map(|(namespace, _)| namespace)
}

/// The name in a [`reference()`].
pub fn name_of(reference: &str) -> &str {
    reference.rsplit_once('/').map_or(reference, |(_, name)| name)
}

/// Rewrites each `HTTPRoute shop/cart` in a message, which is how peers name an object, as a [`reference()`].
pub fn respell(message: &str) -> String {
    let is_label = |text: &str| text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    let mut words = message.split(' ').peekable();
    let mut out = Vec::new();
    while let Some(word) = words.next() {
        let (bracket, bare) = word.split_at(usize::from(word.starts_with('(')));
        let kind = ObjectKind::ALL.iter().find(|kind| kind.name() == bare);
        let object = kind.zip(words.peek()).and_then(|(kind, next)| match next.split_once('/') {
            Some((namespace, name)) => is_label(namespace).then(|| parent(bare, namespace, name)),
            // Elsewhere, the word after a cluster-scoped kind may be prose.
            None => (!kind.is_namespaced() && out.is_empty() && next.ends_with(':')).then(|| reference(bare, "", next)),
        });
        if object.is_some() {
            words.next();
        }
        out.push(object.map_or_else(|| word.to_owned(), |object| format!("{bracket}{object}")));
    }
    out.join(" ")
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
    fn objects_in_messages_become_references() {
        for (message, expected) in [
            ("HTTPRoute a/b: loses to (Ingress c/d.e)", "httproute/a/b: loses to (ingress/c/d.e)"),
            ("Gateway /nginx", "ingressclass/nginx"),
            ("IngressClass nginx: no IngressClass has it", "ingressclass/nginx: no IngressClass has it"),
            ("no Secret kubernetes.io/tls  or Service", "no Secret kubernetes.io/tls  or Service"),
        ] {
            assert_eq!(respell(message), expected);
        }
    }

    #[test]
    fn what_is_no_object() {
        for text in ["cart", "hr/", "hr//cart", "hr/a/b/c", "deployment/cart", "gc/shop/meshgate"] {
            assert_eq!(parsed(text, None), None, "{text}");
        }
        assert_eq!(parsed("hr/shop/cart", Some("other")), None);
    }
}
