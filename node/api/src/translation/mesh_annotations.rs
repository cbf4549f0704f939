//! Reads the annotations of the mesh: a pod's plain ports and exclusions, and the audit mode of a policy.

use meshgate_core::snapshot::{MAX_EXCLUSIONS, OutboundExclusion, Transport};
use serde_json::Value;

use super::check::{Checker, quote};
use super::code;

const PLAIN_PORTS: &str = "meshgate.dev/plain-ports";
const EXCLUDE_OUTBOUND: &str = "meshgate.dev/exclude-outbound";
const AUDIT: &str = "meshgate.dev/audit";

/// Maximum entries of [`PLAIN_PORTS`].
const MAX_PLAIN_PORTS: usize = 64;

/// The value of an annotation. In a file it may lack its quotes.
fn annotation(object: &Value, name: &str) -> Option<String> {
    match object.get("metadata")?.get("annotations")?.get(name)? {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

fn field(name: &str) -> String {
    format!("metadata.annotations[{name:?}]")
}

fn entries(list: &str) -> Vec<&str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty()).collect()
}

/// The destinations that are not captured in a pod. An invalid entry excludes nothing.
pub(super) fn excluded(pod: &Value, check: &mut Checker) -> Vec<OutboundExclusion> {
    let Some(text) = annotation(pod, EXCLUDE_OUTBOUND) else { return Vec::new() };
    let entries = entries(&text);
    let field = field(EXCLUDE_OUTBOUND);
    if entries.len() > MAX_EXCLUSIONS {
        let message =
            format!("has {} entries, so nothing is excluded; at most {MAX_EXCLUSIONS} are allowed", entries.len());
        check.error(code::COUNT, &field, message);
        return Vec::new();
    }
    let mut excluded = Vec::new();
    for entry in entries {
        match entry.parse() {
            Ok(exclusion) => excluded.push(exclusion),
            Err(error) => check.error(code::VALUE, &field, format!("{} excludes nothing: {error}", quote(entry))),
        }
    }
    excluded
}

/// The ports on which a strict pod accepts plaintext; sorted, without duplicates. An invalid entry exempts no port.
pub(super) fn plain_ports(pod: &Value, check: &mut Checker) -> Vec<(Transport, u16)> {
    let Some(text) = annotation(pod, PLAIN_PORTS) else { return Vec::new() };
    let entries = entries(&text);
    if entries.len() > MAX_PLAIN_PORTS {
        let message =
            format!("has {} entries, so no port is exempt; at most {MAX_PLAIN_PORTS} are allowed", entries.len());
        check.error(code::COUNT, &field(PLAIN_PORTS), message);
        return Vec::new();
    }
    let mut ports = Vec::new();
    for entry in entries {
        if let Some(port) = plain_port(entry) {
            ports.push(port);
        } else {
            let entry = quote(entry);
            let message = format!("{entry} exempts no port: use numbers from 1 to 65535, as in \"9090,8125/udp\"");
            check.error(code::VALUE, &field(PLAIN_PORTS), message);
        }
    }
    ports.sort_unstable();
    ports.dedup();
    ports
}

fn plain_port(entry: &str) -> Option<(Transport, u16)> {
    let (number, protocol) = entry.split_once('/').unwrap_or((entry, "tcp"));
    let transport = match protocol.to_ascii_lowercase().as_str() {
        "tcp" => Transport::Tcp,
        "udp" => Transport::Udp,
        _ => return None,
    };
    Some((transport, number.parse::<u16>().ok().filter(|port| *port > 0)?))
}

/// Whether a policy is in audit mode. With an invalid value it is enforced.
pub(super) fn is_audited(policy: &Value, check: &mut Checker) -> bool {
    match annotation(policy, AUDIT).as_deref() {
        Some("true") => true,
        None | Some("false") => false,
        Some(other) => {
            let message = format!("{} is neither \"true\" nor \"false\", so the policy is enforced", quote(other));
            check.warn(code::VALUE, &field(AUDIT), message);
            false
        }
    }
}

/// The end of a message that says what a policy denies.
pub(super) fn unless_audited(audit: bool) -> &'static str {
    if audit { " once its audit mode ends" } else { "" }
}
