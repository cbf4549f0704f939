//! The spelling of resources in admin responses and metrics.

use meshgate_core::snapshot::{Key, Kind};
use meshgate_wire::admin_messages::parent;

/// `namespace/name`, or only the name if there is no namespace.
pub(super) fn namespaced(key: &Key) -> String {
    join(&key.namespace, &key.name)
}

/// `kind/namespace/name` of the object behind a resource, with the kind in lower case.
pub(super) fn with_kind(key: &Key) -> String {
    let (kind, namespace, name): (&str, &str, &str) = match (key.kind, key.name.split_once('/')) {
        (Kind::Frontend, _) => parent(key),
        (Kind::Gateway, _) => (gateway_kind(key), &key.namespace, &key.name),
        (Kind::TrustBundle, Some((kind, name))) => (kind, &key.namespace, name),
        (kind, _) => (kind.name(), &key.namespace, &key.name),
    };
    format!("{}/{}", kind.to_ascii_lowercase(), join(namespace, name))
}

/// The kind of the object behind a Gateway resource.
pub(super) fn gateway_kind(key: &Key) -> &'static str {
    if key.namespace.is_empty() { "IngressClass" } else { "Gateway" }
}

fn join(namespace: &str, name: &str) -> String {
    if namespace.is_empty() { name.to_owned() } else { format!("{namespace}/{name}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_is_named_after_its_object() {
        for (kind, namespace, name, spelled) in [
            (Kind::HttpRoute, "shop", "cart", "httproute/shop/cart"),
            (Kind::Gateway, "shop", "web", "gateway/shop/web"),
            (Kind::Gateway, "", "nginx", "ingressclass/nginx"),
            (Kind::Certificate, "shop", "tls", "secret/shop/tls"),
            (Kind::TrustBundle, "shop", "configmap/ca", "configmap/shop/ca"),
        ] {
            assert_eq!(with_kind(&Key::new(kind, namespace, name)), spelled);
        }
    }
}
