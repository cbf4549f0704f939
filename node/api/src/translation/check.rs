//! Collects the findings about one object, and provides the validations that many fields share.

use std::ops::RangeInclusive;

use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, ObjectKind, ObjectRef};

use super::{code, pattern, unnamed};

/// The findings about one object, and whether it must be rejected.
pub(super) struct Checker {
    /// The object's name, once it is known.
    pub(super) object: Option<ObjectRef>,
    /// An API server would reject the object.
    pub(super) refused: bool,
    /// The object is from a file, so no API server has checked its field names.
    pub(super) from_file: bool,
    /// An unknown field looks like `metadata.namespace`.
    pub(super) misspelt_namespace: bool,
    origin: String,
    findings: Vec<Finding>,
}

impl Checker {
    pub(super) fn new(origin: &str) -> Self {
        Checker {
            object: None,
            refused: false,
            from_file: false,
            misspelt_namespace: false,
            origin: origin.to_owned(),
            findings: Vec::new(),
        }
    }

    /// A checker for the same object, whose findings count only if they are passed to [`Self::adopt`].
    pub(super) fn trial(&self) -> Self {
        Checker { object: self.object.clone(), from_file: self.from_file, ..Checker::new(&self.origin) }
    }

    pub(super) fn adopt(&mut self, trial: Checker) {
        self.refused |= trial.refused;
        self.findings.extend(trial.findings);
    }

    pub(super) fn kind(&self) -> Option<ObjectKind> {
        self.object.as_ref().map(|object| object.kind)
    }

    pub(super) fn into_findings(self) -> Vec<Finding> {
        self.findings
    }

    /// Whether the value of an annotation was reported as ignored.
    pub(super) fn has_ignored(&self, annotation: &str) -> bool {
        let is_about = |finding: &&Finding| finding.field.split('"').nth(1) == Some(annotation);
        self.findings.iter().filter(is_about).any(Self::is_ignored_value)
    }

    /// Whether a finding says that an invalid value is ignored.
    pub(super) fn is_ignored_value(finding: &Finding) -> bool {
        finding.message.contains("so it is ignored")
    }

    /// Whether the path of a field with an error contains `part`.
    pub(super) fn has_error_in(&self, part: &str) -> bool {
        self.findings.iter().any(|finding| finding.severity == Severity::Error && finding.field.contains(part))
    }

    /// The errors so far, as one message.
    pub(super) fn errors(&self) -> String {
        errors(&self.findings)
    }

    fn report(&mut self, code: &'static str, severity: Severity, field: &str, message: String) {
        let mut finding = unnamed(code, severity, message, &self.origin);
        finding.object.clone_from(&self.object);
        finding.field = field.to_owned();
        self.findings.push(finding);
    }

    /// Reports an error that rejects the whole object.
    pub(super) fn refuse(&mut self, code: &'static str, field: &str, message: impl Into<String>) {
        self.refused = true;
        self.report(code, Severity::Error, field, message.into());
    }

    /// Reports an error that disables part of the object. The rest is still served.
    pub(super) fn error(&mut self, code: &'static str, field: &str, message: impl Into<String>) {
        self.report(code, Severity::Error, field, message.into());
    }

    /// Reports something that is served, but probably not as intended.
    pub(super) fn warn(&mut self, code: &'static str, field: &str, message: impl Into<String>) {
        self.report(code, Severity::Warning, field, message.into());
    }

    /// Reports the advice on a value that cannot mean what it seems to, if there is any. The value stays in use.
    pub(super) fn advise(&mut self, field: &str, value: &str, advice: Option<String>) {
        if let Some(advice) = advice {
            self.warn(code::MISLEADING, field, format!("{} {advice}", quote(value)));
        }
    }

    /// The first advice so far, for the object's status.
    pub(super) fn advice(&self) -> Option<String> {
        let first = self.findings.iter().find(|finding| finding.code == code::MISLEADING)?;
        Some(format!("{}: {}", first.field, first.message))
    }

    /// Validates a required string against a pattern.
    pub(super) fn text(&mut self, field: &str, value: &str, rule: &pattern::StringConstraints) {
        if value.is_empty() {
            self.refuse(code::REQUIRED, field, format!("is required: {}", rule.allowed));
        } else {
            self.optional(field, Some(value), rule);
        }
    }

    /// Validates an optional string against a pattern.
    pub(super) fn optional(&mut self, field: &str, value: Option<&str>, rule: &pattern::StringConstraints) {
        let Some(value) = value else { return };
        if value.chars().count() > rule.max {
            self.refuse(code::VALUE, field, format!("is too long: at most {} characters are allowed", rule.max));
        } else if !(rule.test)(value) {
            self.refuse(code::VALUE, field, format!("{} is not allowed: {}", quote(value), rule.allowed));
        }
    }

    /// Validates the length of a list.
    pub(super) fn count(&mut self, field: &str, count: usize, min: usize, max: usize) {
        if count < min || count > max {
            let range = if min == 0 { format!("at most {max}") } else { format!("{min} to {max}") };
            self.refuse(code::COUNT, field, format!("has {count} entries; {range} are allowed"));
        }
    }

    /// Validates a port. Returns 1 as a placeholder for an invalid one.
    pub(super) fn port(&mut self, field: &str, value: i64) -> u16 {
        match u16::try_from(value) {
            Ok(port) if port > 0 => port,
            _ => {
                self.refuse(code::VALUE, field, format!("{value} is not a port: 1 to 65535 are allowed"));
                1
            }
        }
    }

    /// Validates a required port. A missing port decodes as 0.
    pub(super) fn required_port(&mut self, field: &str, value: i64) -> u16 {
        if value == 0 {
            self.refuse(code::REQUIRED, field, "is required: 1 to 65535");
            return 1;
        }
        self.port(field, value)
    }

    /// Validates an optional number. Returns `None` if it is missing or out of range.
    pub(super) fn number(&mut self, field: &str, value: Option<i64>, range: RangeInclusive<u32>) -> Option<u32> {
        let value = value?;
        let number = u32::try_from(value).ok().filter(|number| range.contains(number));
        if number.is_none() {
            let message = format!("{value} is not allowed: must be {} to {}", range.start(), range.end());
            self.refuse(code::VALUE, field, message);
        }
        number
    }

    /// Looks up an optional enum value. Returns `None` if it is missing or unknown.
    pub(super) fn choice<T: Copy>(&mut self, field: &str, value: Option<&str>, known: &[(&str, T)]) -> Option<T> {
        let value = value?;
        let found = known.iter().find(|(name, _)| *name == value).map(|(_, meaning)| *meaning);
        if found.is_none() {
            self.unknown_value(field, value, &known.iter().map(|(name, _)| *name).collect::<Vec<_>>());
        }
        found
    }

    /// Like [`Self::choice`], for a required field.
    pub(super) fn required_choice<T: Copy>(
        &mut self,
        field: &str,
        value: Option<&str>,
        known: &[(&str, T)],
    ) -> Option<T> {
        if value.is_none() {
            let names: Vec<_> = known.iter().map(|(name, _)| *name).collect();
            self.refuse(code::REQUIRED, field, format!("is required: one of {}", names.join(", ")));
        }
        self.choice(field, value, known)
    }

    /// Checks that a field is set if, and only if, a condition such as `type: Header` holds.
    pub(super) fn set_only_with(&mut self, field: &str, is_set: bool, condition: &str, holds: bool) {
        match (is_set, holds) {
            (false, true) => self.refuse(code::REQUIRED, field, format!("is required with {condition}")),
            (true, false) => self.refuse(code::CONFLICT, field, format!("is allowed only with {condition}")),
            _ => {}
        }
    }

    /// Rejects an unknown enum value.
    pub(super) fn unknown_value(&mut self, field: &str, value: &str, known: &[&str]) {
        let known = known.join(", ");
        self.refuse(code::VALUE, field, format!("{} is not allowed: must be one of {known}", quote(value)));
    }
}

/// Joins the errors among `findings` into one message.
pub(super) fn errors(findings: &[Finding]) -> String {
    let errors = findings.iter().filter(|finding| finding.severity == Severity::Error);
    errors.map(|finding| finding.describe("")).collect::<Vec<_>>().join("; ")
}

/// Quotes a value for a message, truncated to 80 characters.
pub(super) fn quote(value: &str) -> String {
    if value.chars().count() <= 80 {
        return format!("{value:?}");
    }
    let start: String = value.chars().take(77).collect();
    format!("{:?}", start + "...")
}

/// Validates the kind and the possibly empty group of a reference.
pub(super) fn check_group_kind(at: &str, group: &str, kind: &str, check: &mut Checker) {
    if !group.is_empty() {
        check.text(&format!("{at}.group"), group, &pattern::SUBDOMAIN);
    }
    check.text(&format!("{at}.kind"), kind, &pattern::KIND);
}
