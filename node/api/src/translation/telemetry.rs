//! Translates XTelemetryPolicy.

use http::HeaderName;
use meshgate_core::intent::{BackendRef, TelemetryPolicy};
use meshgate_core::snapshot::{AttributeSource, SecretValue, Tracing};
use serde_json::Value;

use super::backend_ref::object_reference;
use super::backend_tls::whole_targets;
use super::check::Checker;
use super::code;
use super::pattern::{self, StringConstraints};
use crate::types::Fraction;
use crate::types::experimental::{self, SpanAttribute};

/// The most attributes of a policy. The CRD sets no limit, but each is copied into every span.
const MAX_SPAN_ATTRIBUTES: usize = 64;

const MODES: [(&str, Option<bool>); 3] =
    [("Enabled", Some(true)), ("Disabled", Some(false)), ("ImplementationDefault", None)];

const NAME: StringConstraints =
    StringConstraints { test: is_name, max: 256, allowed: "letters, digits and _.:/- are allowed" };

const SPAN_NAME: StringConstraints = StringConstraints {
    test: |text| text.split(' ').all(is_name),
    max: 256,
    allowed: "words of letters, digits and _.:/- are allowed, with one space between them",
};

const LITERAL: StringConstraints =
    StringConstraints { test: |text| !text.is_empty(), max: 1024, allowed: "1 to 1024 characters" };

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.:/-".contains(&byte))
}

pub(super) fn policy(policy: experimental::TelemetryPolicy, check: &mut Checker) -> TelemetryPolicy {
    let targets = whole_targets(policy.spec.target_refs, check);
    if policy.spec.tracing.is_none() {
        check.refuse(code::REQUIRED, "spec.tracing", "is required: the tracing settings");
    }
    let (collector, tracing) = tracing(policy.spec.tracing.unwrap_or_default(), check);
    TelemetryPolicy { targets, collector, tracing }
}

fn tracing(item: experimental::Tracing, check: &mut Checker) -> (Option<BackendRef>, Tracing) {
    let field = |name: &str| format!("spec.tracing.{name}");
    let enabled = check.choice(&field("mode"), item.mode.as_deref(), &MODES).flatten();
    check.set_only_with(&field("provider"), item.provider.is_some(), "mode: Enabled", enabled == Some(true));
    let parent = item.parent_based_sampling;
    let dependent = [
        ("samplingRate", item.sampling_rate.is_some()),
        ("parentBasedSampling", parent.is_some()),
        ("serviceName", item.service_name.is_some()),
        ("spanName", item.span_name.is_some()),
        ("attributes", item.attributes.is_some()),
    ];
    for (name, _) in dependent.into_iter().filter(|(_, is_set)| *is_set && enabled != Some(true)) {
        check.refuse(code::CONFLICT, &field(name), "is allowed only with mode: Enabled");
    }
    let parent = parent.unwrap_or_default();
    let parent_based = check.choice(&field("parentBasedSampling.mode"), parent.mode.as_deref(), &MODES).flatten();
    let parent_rate = field("parentBasedSampling.samplingRate");
    if parent.sampling_rate.is_some() && parent_based != Some(true) {
        check.refuse(code::CONFLICT, &parent_rate, "is allowed only with parentBasedSampling.mode: Enabled");
    }
    check.optional(&field("serviceName"), item.service_name.as_deref(), &StringConstraints { max: 253, ..NAME });
    check.optional(&field("spanName"), item.span_name.as_deref(), &SPAN_NAME);
    let attributes = item.attributes.unwrap_or_default();
    check.count(&field("attributes"), attributes.len(), 0, MAX_SPAN_ATTRIBUTES);
    let attributes = attributes.into_iter().enumerate();
    let attributes =
        attributes.filter_map(|(i, it)| attribute(&field(&format!("attributes[{i}]")), it, check)).collect();
    let tracing = Tracing {
        enabled,
        collector: None,
        collector_headers: item.provider.as_ref().and_then(|provider| headers(&provider.headers, check)),
        sampling: item.sampling_rate.and_then(|rate| fraction(&field("samplingRate"), &rate, check)),
        parent_based,
        parent_sampling: parent.sampling_rate.and_then(|rate| fraction(&parent_rate, &rate, check)),
        service_name: item.service_name,
        span_name: item.span_name,
        attributes,
    };
    (item.provider.map(|it| object_reference(&field("provider.backendRef"), it.backend_ref, check)), tracing)
}

fn fraction(at: &str, fraction: &Fraction, check: &mut Checker) -> Option<(u32, u32)> {
    let denominator = Some(fraction.denominator.unwrap_or(100));
    let denominator = check.number(&format!("{at}.denominator"), denominator, 1..=i32::MAX.unsigned_abs())?;
    if fraction.numerator.is_none() {
        check.refuse(code::REQUIRED, &format!("{at}.numerator"), format!("is required: 0 to {denominator}"));
    }
    Some((check.number(&format!("{at}.numerator"), fraction.numerator, 0..=denominator)?, denominator))
}

/// The headers for the collector, as lines of `name:value`. No finding quotes them, because they often hold a token.
fn headers(headers: &Value, check: &mut Checker) -> Option<SecretValue> {
    const FIELD: &str = "spec.tracing.provider.headers";
    let Some(headers) = headers.as_array() else {
        if !headers.is_null() {
            check.refuse(code::TYPE, FIELD, "must be a list of entries with a name and a value");
        }
        return None;
    };
    check.count(FIELD, headers.len(), 0, 16);
    let (mut names, mut lines) = (Vec::new(), String::new());
    for (i, header) in headers.iter().enumerate() {
        let name = header["name"].as_str().and_then(|name| HeaderName::try_from(name).ok());
        let is_printable = |text: &&str| text.bytes().all(|byte| byte == b'\t' || (b' '..=b'~').contains(&byte));
        let value = header["value"].as_str().filter(is_printable);
        match (name, value.filter(|value| (1..=pattern::HEADER_VALUE.max).contains(&value.len()))) {
            (None, _) => {
                let message = format!("must be a header name: {}", pattern::HEADER_NAME.allowed);
                check.refuse(code::VALUE, &format!("{FIELD}[{i}].name"), message);
            }
            (_, None) => {
                let message = "must be a string of 1 to 4096 printable ASCII characters";
                check.refuse(code::VALUE, &format!("{FIELD}[{i}].value"), message);
            }
            // The specification says that the first entry of a name counts.
            (Some(name), _) if names.contains(&name) => {}
            (Some(name), Some(value)) => {
                lines += &format!("{name}:{}\n", value.trim());
                names.push(name);
            }
        }
    }
    (!lines.is_empty()).then(|| SecretValue::Plain(lines.into_bytes()))
}

fn attribute(at: &str, item: SpanAttribute, check: &mut Checker) -> Option<(String, AttributeSource)> {
    check.text(&format!("{at}.name"), &item.name, &NAME);
    let types = ["Header", "Literal", "Attribute"].map(|name| (name, name));
    let chosen = check.required_choice(&format!("{at}.sourceType"), item.source_type.as_deref(), &types)?;
    let members = [
        ("Header", "headerName", &item.header_name, &pattern::HEADER_NAME),
        ("Literal", "literalValue", &item.literal_value, &LITERAL),
        ("Attribute", "attributeKey", &item.attribute_key, &NAME),
    ];
    for (owner, name, value, rule) in members {
        let field = format!("{at}.{name}");
        check.set_only_with(&field, value.is_some(), &format!("sourceType: {owner}"), owner == chosen);
        value.iter().for_each(|value| check.text(&field, value, rule));
    }
    let source = match chosen {
        "Header" => AttributeSource::Header(HeaderName::try_from(item.header_name?).ok()?),
        "Literal" => AttributeSource::Literal(item.literal_value?),
        _ => AttributeSource::Attribute(item.attribute_key?),
    };
    Some((item.name, source))
}
