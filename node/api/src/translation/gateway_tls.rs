//! Translates a Gateway's TLS settings: protocol versions and client certificate validation.

use std::collections::{BTreeMap, HashSet};

use meshgate_core::intent::{ClientValidation, Frontend, ObjectReference};
use meshgate_core::snapshot::{ClientValidationMode, TlsVersion, TlsVersions};

use super::check::{Checker, check_group_kind, quote};
use super::{code, pattern};
use crate::types::{self, ValidationMode};

/// The prefix of meshgate's TLS options.
const OURS: &str = "meshgate.dev/";

/// Reads the TLS versions from the `tls.options` of the listener at `at`. Ignores options of other implementations.
pub(super) fn versions(
    at: &str,
    options: &BTreeMap<String, String>,
    unsupported: &mut Vec<(String, String)>,
    check: &mut Checker,
) -> TlsVersions {
    let mut versions = TlsVersions::default();
    let within = ".tls.options";
    check.count(&format!("{at}{within}"), options.len(), 0, 16);
    for (key, value) in options {
        let field = format!("{within}[{key:?}]");
        let slot = match key.strip_prefix(OURS) {
            Some("min-tls-version") => &mut versions.min,
            Some("max-tls-version") => &mut versions.max,
            Some(_) => {
                let message = "is ignored: the supported options are meshgate.dev/min-tls-version and meshgate.dev/max-tls-version";
                check.warn(code::UNSUPPORTED, &format!("{at}{field}"), message);
                continue;
            }
            None => continue,
        };
        match value.as_str() {
            "1.2" => *slot = Some(TlsVersion::V12),
            "1.3" => *slot = Some(TlsVersion::V13),
            // Do not fall back to the default, which could allow an older version than was intended.
            other => unsupported.push((field, format!("{key} is {}; 1.2 and 1.3 are supported", quote(other)))),
        }
    }
    if versions.min.zip(versions.max).is_some_and(|(min, max)| min > max) {
        let message = "meshgate.dev/min-tls-version is newer than meshgate.dev/max-tls-version";
        unsupported.push((within.to_owned(), message.to_owned()));
    }
    versions
}

/// Translates `spec.tls.frontend`, the client certificate validation for each port.
pub(super) fn frontend(frontend: Option<types::FrontendTls>, check: &mut Checker) -> Frontend {
    let Some(frontend) = frontend else { return Frontend::default() };
    let at = "spec.tls.frontend";
    let default = frontend.default.validation;
    let default = default.map(|item| validation(format!("{at}.default.validation"), item, check));
    check.count(&format!("{at}.perPort"), frontend.per_port.len(), 0, 64);
    let mut ports = BTreeMap::new();
    for (i, item) in frontend.per_port.into_iter().enumerate() {
        let at = format!("{at}.perPort[{i}]");
        let port = check.required_port(&format!("{at}.port"), item.port);
        let item = item.tls.validation;
        let clients = item.map(|item| validation(format!("{at}.tls.validation"), item, check));
        if ports.insert(port, clients).is_some() {
            let message = format!("{port} occurs twice: ports must be unique");
            check.refuse(code::CONFLICT, &format!("{at}.port"), message);
        }
    }
    Frontend { default, ports }
}

fn validation(field: String, item: types::ClientValidation, check: &mut Checker) -> ClientValidation {
    let at = format!("{field}.caCertificateRefs");
    check.count(&at, item.ca_certificate_refs.len(), 1, 16);
    let mut seen = HashSet::new();
    let mut refs = Vec::with_capacity(item.ca_certificate_refs.len());
    for (i, item) in item.ca_certificate_refs.into_iter().enumerate() {
        let at = format!("{at}[{i}]");
        if !seen.insert((item.kind.clone(), item.namespace.clone(), item.name.clone())) {
            check.warn(code::CONFLICT, &at, format!("{} is named twice", quote(&item.name)));
        }
        refs.push(reference(&at, item, "ConfigMap", check));
    }
    let mode = match item.mode {
        ValidationMode::AllowValidOnly => ClientValidationMode::AllowValidOnly,
        ValidationMode::AllowInsecureFallback => ClientValidationMode::AllowInsecureFallback,
        ValidationMode::Unsupported(other) => {
            check.unknown_value(&format!("{field}.mode"), &other, ValidationMode::KNOWN);
            ClientValidationMode::AllowValidOnly
        }
    };
    ClientValidation { field, refs, mode }
}

/// Translates a reference whose kind defaults to `default`.
pub(super) fn reference(
    at: &str,
    reference: types::SecretReference,
    default: &str,
    check: &mut Checker,
) -> ObjectReference {
    let kind = reference.kind.unwrap_or_else(|| default.to_owned());
    check_group_kind(at, &reference.group, &kind, check);
    check.text(&format!("{at}.name"), &reference.name, &pattern::OBJECT_NAME);
    check.optional(&format!("{at}.namespace"), reference.namespace.as_deref(), &pattern::LABEL);
    ObjectReference { group: reference.group, kind, namespace: reference.namespace, name: reference.name }
}
