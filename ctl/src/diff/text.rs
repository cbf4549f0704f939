//! Spells values for the comparison. Two values that mean something different never get the same text.

use std::fmt::{Debug, Display};

use ipnet::IpNet;
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{BackendTarget, Key, Labels};
use meshgate_core::table::{Matched, Table};

use crate::kinds;

/// `httproute/shop/cart`
pub fn reference(key: &Key) -> String {
    kinds::reference(key.kind.name(), &key.namespace, &key.name)
}

/// `gateway/edge/web` or `ingressclass/public`
pub fn gateway(key: &Key) -> String {
    kinds::parent(key.kind.name(), &key.namespace, &key.name)
}

/// `[app=cart, tier=web]`
pub fn labels(labels: &Labels) -> String {
    format!("[{}]", set(labels.iter().map(|(name, value)| format!("{name}={value}"))))
}

/// `httproute/shop/cart#0`
pub fn rule(rule: &Matched<'_>) -> String {
    format!("{}#{}", reference(rule.route), rule.rule())
}

/// `service/shop/cart:80`
pub fn target(target: &BackendTarget) -> String {
    match target {
        BackendTarget::Service { service, port } => format!("{}:{port}", reference(service)),
        BackendTarget::External(external) => format!("{}:{}", external.host, external.port),
        BackendTarget::Invalid { reason } => format!("an invalid backend ({reason})"),
    }
}

/// The items, sorted and each once.
pub fn set(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    items.sort();
    items.dedup();
    items.join(", ")
}

/// Likewise, in lower case.
pub fn names(names: &[String]) -> String {
    set(names.iter().map(|name| name.to_ascii_lowercase()))
}

/// The shortest list of ranges with the same addresses.
pub fn ranges(ranges: &[Cidr]) -> String {
    let nets = ranges.iter().map(Cidr::prefix).filter_map(|(address, length)| IpNet::new(address, length).ok());
    set(IpNet::aggregate(&nets.collect()))
}

/// Stands for content that is long or secret.
pub fn digest(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex().chars().take(10).collect()
}

/// The digest of the certificates of some trust bundles, wherever they are stored.
pub fn authorities(table: &Table, keys: &[Key]) -> String {
    let bundles = keys.iter().filter_map(|key| table.trust_bundle(key));
    if bundles.clone().next().is_none() {
        return "no CA".to_owned();
    }
    format!("CAs {}", digest_of_set(bundles.flat_map(|bundle| &bundle.certificates)))
}

/// The digest of some DER values, in any order.
pub fn digest_of_set<'a>(values: impl IntoIterator<Item = &'a Vec<u8>>) -> String {
    digest(set(values.into_iter().map(|der| digest(der))).as_bytes())
}

/// Stands for all fields of a value that is too large to spell.
pub fn fingerprint(value: &dyn Debug) -> String {
    digest(format!("{value:?}").as_bytes())
}

/// `name value` for each value that is present and not empty.
pub fn options(options: &[(&str, Option<String>)]) -> String {
    let present = options.iter().filter_map(|(name, value)| Some((name, value.as_ref().filter(|it| !it.is_empty())?)));
    Vec::from_iter(present.map(|(name, value)| format!("{name} {value}"))).join("; ")
}
