//! The `sessionPersistence` of HTTPRoute and GRPCRoute rules (GEP-1619), in its v1.7 and older forms.

use serde::{Deserialize, Serialize};

use super::lenient::text;
use super::open_enum;

/// Sticky sessions: a client returns to the endpoint that served its first request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SessionPersistence {
    /// Whether a cookie or a header carries the session token.
    #[serde(rename = "type")]
    pub kind: SessionPersistenceType,
    /// Name of the cookie or header; before v1.7.
    #[serde(deserialize_with = "text")]
    pub session_name: Option<String>,
    /// The maximum lifetime of a session.
    #[serde(deserialize_with = "text")]
    pub absolute_timeout: Option<String>,
    /// The idle timeout of a session; before v1.6.
    #[serde(deserialize_with = "text")]
    pub idle_timeout: Option<String>,
    /// For `Cookie`.
    #[serde(alias = "cookieConfig")]
    pub cookie: Option<SessionCookie>,
    /// For `Header`.
    pub header: Option<SessionHeader>,
}

open_enum! {
    /// `type` of a session persistence.
    SessionPersistenceType { Cookie, Header }
}

/// The cookie of a session.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SessionCookie {
    /// The cookie name; generated if `None`.
    #[serde(deserialize_with = "text")]
    pub name: Option<String>,
    /// Its `Path`; `None` is `/`.
    #[serde(deserialize_with = "text")]
    pub path: Option<String>,
    /// The cookie's lifetime type.
    pub lifetime_type: CookieLifetimeType,
}

open_enum! {
    /// Whether a cookie lasts for the browser session or until it expires.
    CookieLifetimeType { Session, Permanent }
}

/// The header of a session.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SessionHeader {
    /// Its name.
    #[serde(deserialize_with = "text")]
    pub name: Option<String>,
}
