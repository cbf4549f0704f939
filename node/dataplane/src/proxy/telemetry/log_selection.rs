//! The access log line of a request to a Gateway that chooses its fields.

use std::sync::Arc;

use http::HeaderMap;
use meshgate_core::log_fields::header_of;
use meshgate_core::resource::GatewayOptions;
use serde::{Serialize, Serializer as _};
use serde_json::Value;

/// The chosen fields, and the values of those that are request headers.
#[derive(Debug)]
pub(crate) struct Selection {
    gateway: Arc<GatewayOptions>,
    /// Copies, so that a queued line does not keep a request's buffer.
    pub headers: HeaderMap,
}

impl Selection {
    /// Returns `None` if the Gateway has the default fields.
    pub(crate) fn of(gateway: &Arc<GatewayOptions>) -> Option<Box<Self>> {
        let new = || Box::new(Selection { gateway: Arc::clone(gateway), headers: HeaderMap::new() });
        (!gateway.log_fields.is_empty()).then(new)
    }

    /// Copies the start of the first value of each chosen header for which `is_wanted` holds, in place of an earlier copy.
    pub(crate) fn copy_headers(&mut self, request: &HeaderMap, max_bytes: usize, is_wanted: impl Fn(&str) -> bool) {
        let names = self.gateway.log_fields.iter().filter_map(|field| header_of(field));
        for name in names.filter(|name| is_wanted(name.as_str())) {
            self.headers.remove(&name);
            let Some(mut value) = request.get(&name).map(http::HeaderValue::as_bytes) else { continue };
            // A query may have a credential.
            if name == http::header::REFERER {
                value = value.split(|byte| *byte == b'?').next().unwrap_or_default();
            }
            if let Ok(value) = http::HeaderValue::from_bytes(value.get(..max_bytes).unwrap_or(value)) {
                self.headers.insert(name, value);
            }
        }
    }

    /// The JSON of the chosen fields of a record, in their order.
    pub(super) fn to_json(&self, record: &impl Serialize) -> serde_json::Result<String> {
        let all = serde_json::to_value(record)?;
        let value_of = |field: &str| match header_of(field) {
            Some(name) => self.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes())).into(),
            None => all.get(field).cloned().unwrap_or(Value::Null),
        };
        let mut json = Vec::new();
        let fields = self.gateway.log_fields.iter().map(|field| (field, value_of(field)));
        serde_json::Serializer::new(&mut json).collect_map(fields)?;
        Ok(String::from_utf8_lossy(&json).into_owned())
    }
}
