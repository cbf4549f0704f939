//! The header changes of a RoutePolicy, whose values may have variables.

use std::collections::BTreeMap;

use meshgate_core::template::Template;
use serde_json::{Value, json};

use super::obstacle::{Obstacle, unsupported_if};
use super::policy::compact;

/// `requestHeaders` or `responseHeaders`. An empty value removes the header.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PolicyHeaders(BTreeMap<String, Template>);

impl PolicyHeaders {
    /// Replaces a header.
    pub fn set(&mut self, name: &str, value: &Template) -> Result<(), Obstacle> {
        unsupported_if(name.ends_with('*'), "the removal of headers by prefix")?;
        check_variables(value)?;
        self.0.insert(name.to_ascii_lowercase(), value.clone());
        Ok(())
    }

    /// Replaces a header with a fixed value.
    pub fn set_fixed(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_ascii_lowercase(), Template::literal(value));
    }

    /// The field; `None` if it changes nothing.
    pub fn manifest(&self) -> Option<Value> {
        let (removed, set): (Vec<_>, Vec<_>) = self.0.iter().partition(|(_, value)| value.as_literal() == Some(""));
        let removed = Vec::from_iter(removed.into_iter().map(|(name, _)| name));
        let set = Vec::from_iter(set.into_iter().map(|(name, value)| header(name, value)));
        (!self.0.is_empty()).then(|| compact(json!({"set": set, "remove": removed})))
    }
}

/// Fails if a policy does not have a variable of the value.
pub fn check_variables(value: &Template) -> Result<(), Obstacle> {
    unsupported_if(!value.reads_only_request(), "a header with a variable that a snippet or the response sets")
}

/// An entry of a list of headers to set.
pub fn header(name: &str, value: &Template) -> Value {
    match value.as_literal() {
        Some(text) => json!({"name": name, "value": text}),
        None => json!({"name": name, "template": value.as_str()}),
    }
}
