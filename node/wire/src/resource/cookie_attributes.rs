//! The `sessionCookie` of a RoutePolicy.

use meshgate_core::snapshot::CookieAttributes;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(super) struct CookieMessage {
    #[prost(string, optional, tag = "1")]
    path: Option<String>,
    #[prost(string, optional, tag = "2")]
    domain: Option<String>,
    #[prost(string, optional, tag = "3")]
    same_site: Option<String>,
    #[prost(bool, optional, tag = "4")]
    secure: Option<bool>,
    #[prost(bool, optional, tag = "5")]
    expires: Option<bool>,
}

pub(super) fn encode(attributes: CookieAttributes) -> CookieMessage {
    let CookieAttributes { path, domain, same_site, secure, expires, .. } = attributes;
    CookieMessage { path, domain, same_site, secure, expires }
}

pub(super) fn decode(message: CookieMessage) -> CookieAttributes {
    let mut attributes = CookieAttributes::default();
    attributes.path = message.path;
    attributes.domain = message.domain;
    attributes.same_site = message.same_site;
    attributes.secure = message.secure;
    attributes.expires = message.expires;
    attributes
}
