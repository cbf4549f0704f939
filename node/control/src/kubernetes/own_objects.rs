//! What the compiler gets of the Services and EndpointSlices that meshgate created for its Gateways.

use meshgate_api::translation::{Translated, reserve_addresses, translate};
use meshgate_core::object::ObjectKind;
use serde_json::Value;

/// Nothing, except that the ambient mesh must keep external IPs off a Service's addresses.
pub(super) fn read(value: Value, is_ambient: bool) -> Translated {
    let mut read = Translated::default();
    if is_ambient && value["kind"] == ObjectKind::Service.name() {
        read.object = translate(value, "").object.and_then(reserve_addresses);
    }
    read
}
