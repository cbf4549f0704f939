//! Reads the keys of a controller's ConfigMap, and reports those that nothing has read.

use std::collections::BTreeMap;

use meshgate_core::compile::codes;
use meshgate_core::object::{Finding, ObjectKind, ObjectRef};
use meshgate_core::sanitize::Cidr;

use super::keys;
use crate::translation::annotations::boolean;
use crate::translation::check::{Checker, quote};
use crate::translation::pattern;

/// The most keys that are reported as unknown.
const MAX_UNKNOWN_KEYS: usize = 64;

/// The keys of a map. Reading a key removes it.
pub(super) struct Reader<'a> {
    left: BTreeMap<&'a str, &'a str>,
    unenforced: Vec<String>,
    pub(super) check: Checker,
}

pub(super) fn field(key: &str) -> String {
    format!("data[{}]", quote(key))
}

/// The items of a comma-separated list.
pub(super) fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

impl<'a> Reader<'a> {
    pub(super) fn new(data: &'a BTreeMap<String, String>, check: Checker) -> Self {
        let left = data.iter().map(|(key, value)| (key.as_str(), value.trim())).collect();
        Reader { left, unenforced: Vec::new(), check }
    }

    /// Takes a key, even if its value is empty.
    pub(super) fn raw(&mut self, key: &str) -> Option<&'a str> {
        self.left.remove(key)
    }

    /// Takes a key. An empty value counts as missing.
    pub(super) fn text(&mut self, key: &str) -> Option<&'a str> {
        self.raw(key).filter(|value| !value.is_empty())
    }

    /// Takes and parses a key. An invalid value is reported and ignored.
    pub(super) fn parsed<T>(&mut self, key: &str, allowed: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        let text = self.text(key)?;
        let value = parse(text);
        if value.is_none() {
            self.invalid(key, text, allowed);
        }
        value
    }

    pub(super) fn flag(&mut self, key: &str) -> Option<bool> {
        self.parsed(key, "\"true\" or \"false\"", boolean)
    }

    pub(super) fn number(&mut self, key: &str) -> Option<u32> {
        self.parsed(key, "a whole number", |text| text.parse().ok())
    }

    /// Takes a key that names another ConfigMap.
    pub(super) fn reference(&mut self, key: &str) -> Option<ObjectRef> {
        self.parsed(key, "NAMESPACE/NAME", |text| {
            let (namespace, name) = text.split_once('/')?;
            let is_valid = (pattern::LABEL.test)(namespace) && (pattern::OBJECT_NAME.test)(name);
            is_valid.then(|| ObjectRef::new(ObjectKind::ConfigMap, namespace, name))
        })
    }

    /// Takes a list of ranges that access depends on.
    pub(super) fn ranges(&mut self, key: &str) -> Option<Vec<Cidr>> {
        let items = list(self.raw(key)?).map(|item| item.parse::<Cidr>().map_err(|_| item));
        let ranges = items.collect::<Result<_, _>>();
        Some(ranges.unwrap_or_else(|item| {
            self.deny(key, &format!("{} is not a CIDR range like 10.0.0.0/8", quote(item)));
            Vec::new()
        }))
    }

    pub(super) fn invalid(&mut self, key: &str, value: &str, allowed: &str) {
        let message = format!("{} is not allowed, so it is ignored: expected {allowed}", quote(value));
        self.check.error(codes::SETTING_INVALID.id, &field(key), message);
    }

    /// Reports a key that does not apply, or not as it did.
    pub(super) fn warn(&mut self, key: &str, message: impl Into<String>) {
        self.check.warn(codes::SETTING_IGNORED.id, &field(key), message);
    }

    /// Reports a restriction that cannot be enforced, which closes the class.
    pub(super) fn deny(&mut self, key: &str, problem: &str) {
        let message = format!("{problem}; ignoring it could admit the wrong clients, so all requests get 500");
        self.close(key, message);
    }

    /// Like [`Reader::deny`], with a complete message.
    pub(super) fn close(&mut self, key: &str, message: String) {
        self.check.error(codes::SETTING_DENIES.id, &field(key), message);
        self.unenforced.push(key.to_owned());
    }

    /// Reports the unread keys. Returns the keys that close the class, and all findings.
    pub(super) fn finish(mut self) -> (Vec<String>, Vec<Finding>) {
        let mut unknown = 0;
        for (key, value) in std::mem::take(&mut self.left) {
            if keys::is_tuning(key) {
                self.check.warn(codes::SETTING_NOT_NEEDED.id, &field(key), "is not needed: it only tunes nginx");
            } else if let Some(instead) = keys::ignored(key) {
                match keys::is_off(value) && !keys::is_on_by_default(key) {
                    true => self.check.warn(codes::SETTING_NOT_NEEDED.id, &field(key), "is not needed: it is off"),
                    false => self.warn(key, format!("is ignored: {instead}")),
                }
            } else if unknown < MAX_UNKNOWN_KEYS {
                unknown += 1;
                self.warn(key, "is ignored: ingress-nginx has no such key");
            }
        }
        (self.unenforced, self.check.into_findings())
    }
}
