//! Translates BackendTLSPolicy.

use std::collections::HashSet;

use meshgate_core::intent::{BackendTlsPolicy, ObjectReference, PolicyTarget};
use meshgate_core::snapshot::SubjectName;

use super::check::{Checker, check_group_kind};
use super::{code, pattern};
use crate::types::{
    self, BackendTlsValidation, LocalReference, PolicyTargetReference, SubjectAltName, SubjectAltNameType,
};

pub(super) fn policy(policy: types::BackendTlsPolicy, check: &mut Checker) -> BackendTlsPolicy {
    let spec = policy.spec;
    check.count("spec.options", spec.options.len(), 0, 16);
    let targets = targets(spec.target_refs, check);
    BackendTlsPolicy { targets, ..validation("spec.validation", spec.validation, check) }
}

/// Translates the validation of a backend's certificate into a policy without targets.
pub(super) fn validation(at: &str, validation: BackendTlsValidation, check: &mut Checker) -> BackendTlsPolicy {
    let BackendTlsValidation { ca_certificate_refs, well_known_ca_certificates, hostname, subject_alt_names } =
        validation;
    check.text(&format!("{at}.hostname"), &hostname, &pattern::PRECISE_HOSTNAME);
    if ca_certificate_refs.is_empty() == well_known_ca_certificates.is_none() {
        check.refuse(code::CONFLICT, at, "needs either caCertificateRefs or wellKnownCACertificates, and not both");
    }
    check.count(&format!("{at}.caCertificateRefs"), ca_certificate_refs.len(), 0, 8);
    check.count(&format!("{at}.subjectAltNames"), subject_alt_names.len(), 0, 5);
    let refs = ca_certificate_refs.into_iter().enumerate();
    let names = subject_alt_names.into_iter().enumerate();
    BackendTlsPolicy {
        targets: Vec::new(),
        authorities: refs.map(|(i, item)| reference(&format!("{at}.caCertificateRefs[{i}]"), item, check)).collect(),
        well_known: well_known_ca_certificates,
        hostname,
        names: names.filter_map(|(i, item)| name(&format!("{at}.subjectAltNames[{i}]"), item, check)).collect(),
    }
}

/// Translates `targetRefs`. References to the same object must have distinct section names.
fn targets(refs: Vec<PolicyTargetReference>, check: &mut Checker) -> Vec<PolicyTarget> {
    check.count("spec.targetRefs", refs.len(), 1, 16);
    let mut seen: HashSet<PolicyTarget> = HashSet::new();
    let mut out = Vec::with_capacity(refs.len());
    for (i, item) in refs.into_iter().enumerate() {
        let at = format!("spec.targetRefs[{i}]");
        check_group_kind(&at, &item.group, &item.kind, check);
        check.text(&format!("{at}.name"), &item.name, &pattern::OBJECT_NAME);
        check.optional(&format!("{at}.sectionName"), item.section_name.as_deref(), &pattern::SUBDOMAIN);
        let target = PolicyTarget { group: item.group, kind: item.kind, name: item.name, section: item.section_name };
        let whole = PolicyTarget { section: None, ..target.clone() };
        let others = seen.iter().any(|other| PolicyTarget { section: None, ..other.clone() } == whole);
        if others && (target.section.is_none() || seen.contains(&whole) || seen.contains(&target)) {
            let message = "refers to the same object as another entry: each must have a different sectionName";
            check.refuse(code::CONFLICT, &at, message);
        }
        seen.insert(target.clone());
        out.push(target);
    }
    out
}

/// Translates the `targetRefs` of a policy that applies to whole objects.
pub(super) fn whole_targets(refs: Vec<LocalReference>, check: &mut Checker) -> Vec<PolicyTarget> {
    let whole = |LocalReference { group, kind, name }| PolicyTargetReference { group, kind, name, section_name: None };
    targets(refs.into_iter().map(whole).collect(), check)
}

fn reference(at: &str, item: LocalReference, check: &mut Checker) -> ObjectReference {
    check_group_kind(at, &item.group, &item.kind, check);
    check.text(&format!("{at}.name"), &item.name, &pattern::OBJECT_NAME);
    ObjectReference { group: item.group, kind: item.kind, namespace: None, name: item.name }
}

fn name(at: &str, item: SubjectAltName, check: &mut Checker) -> Option<SubjectName> {
    let (wanted, value, unwanted, other) = match &item.kind {
        Some(SubjectAltNameType::Hostname) => ("hostname", item.hostname, "uri", item.uri),
        Some(SubjectAltNameType::URI) => ("uri", item.uri, "hostname", item.hostname),
        Some(SubjectAltNameType::Unsupported(other)) => {
            check.unknown_value(&format!("{at}.type"), other, SubjectAltNameType::KNOWN);
            return None;
        }
        None => {
            let message = format!("is required: one of {}", SubjectAltNameType::KNOWN.join(", "));
            check.refuse(code::REQUIRED, &format!("{at}.type"), message);
            return None;
        }
    };
    if other.is_some() {
        check.refuse(
            code::CONFLICT,
            &format!("{at}.{unwanted}"),
            format!("is not allowed with this type: use {wanted}"),
        );
    }
    let Some(value) = value else {
        check.refuse(code::REQUIRED, &format!("{at}.{wanted}"), "is required with this type");
        return None;
    };
    if wanted == "uri" {
        if value.len() > 253 || !value.contains(':') || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            check.refuse(code::VALUE, &format!("{at}.uri"), "must be a URI with a scheme, of at most 253 characters");
        }
        return Some(SubjectName::Uri(value));
    }
    check.optional(&format!("{at}.hostname"), Some(&value), &pattern::HOSTNAME);
    Some(SubjectName::Dns(value))
}
