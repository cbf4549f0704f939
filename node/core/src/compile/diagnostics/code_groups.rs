//! Finding codes by what they keep from being served.

use super::codes;

/// The warnings about an object that lacks its parent or class, so that nothing serves it there.
pub const UNATTACHED: &[&str] = &[
    codes::PARENT_NOT_FOUND.id,
    codes::CLASS_NOT_FOUND.id,
    codes::LISTENER_SET_WITHOUT_GATEWAY.id,
    codes::NO_PARENT.id,
    codes::NO_INGRESS_CLASS.id,
];

/// A backend cannot be used.
pub const BACKENDS: &[&str] = &[
    codes::BACKEND_NOT_FOUND.id,
    codes::BACKEND_PORT.id,
    codes::BACKEND_NOT_PERMITTED.id,
    codes::BACKEND_KIND.id,
    codes::BACKEND_EXTERNAL_NAME.id,
    codes::BACKEND_APP_PROTOCOL.id,
    codes::XBACKEND_UNUSABLE.id,
    codes::XBACKEND_NOT_ALLOWED.id,
];

/// A certificate or CA bundle cannot be used.
pub const CERTIFICATES: &[&str] = &[
    codes::CERTIFICATE_NOT_FOUND.id,
    codes::CERTIFICATE_KIND.id,
    codes::CERTIFICATE_NOT_PERMITTED.id,
    codes::CERTIFICATE_MISSING.id,
    codes::AUTHORITY_NOT_FOUND.id,
    codes::AUTHORITY_KIND.id,
    codes::AUTHORITY_NOT_PERMITTED.id,
    codes::DEFAULT_CERTIFICATE_NOT_FOUND.id,
];

/// A Gateway, listener or route is kept out of the table, whatever its protocol.
pub const UNSERVED: &[&str] = &[
    codes::PARENT_NOT_FOUND.id,
    codes::CLASS_NOT_FOUND.id,
    codes::PROTOCOL_UNSUPPORTED.id,
    codes::LISTENER_NAME_DUPLICATE.id,
    codes::LISTENER_CONFLICT.id,
    codes::PROTOCOL_CONFLICT.id,
    codes::ROUTE_KIND_UNSUPPORTED.id,
    codes::ADDRESSES_EXHAUSTED.id,
    codes::PARAMETERS_UNKNOWN.id,
    codes::LISTENER_UNSUPPORTED.id,
    codes::ADDRESS_UNSUPPORTED.id,
    codes::ADDRESS_NOT_USABLE.id,
    codes::PORT_UNAVAILABLE.id,
    codes::ADDRESS_ROUTABILITY.id,
    codes::LISTENER_SET_NOT_ALLOWED.id,
    codes::LISTENER_SET_WITHOUT_GATEWAY.id,
    codes::NO_MATCHING_LISTENER.id,
    codes::NOT_ALLOWED_BY_LISTENERS.id,
    codes::NO_MATCHING_HOSTNAME.id,
    codes::REGEX_INVALID.id,
    codes::NO_PARENT.id,
    codes::ROUTE_KIND_CONFLICT.id,
    codes::SERVICE_PARENT.id,
    codes::NO_INGRESS_CLASS.id,
    codes::TOO_MANY_ALIASES.id,
    codes::SUCCESSOR_NOT_FOUND.id,
];
