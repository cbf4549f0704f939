//! The `sessionCookie` of a RoutePolicy.

use meshgate_core::snapshot::CookieAttributes;

use crate::translation::check::Checker;
use crate::translation::pattern::{self, StringConstraints};
use crate::types::MAX_NAME;
use crate::types::route_policy::{MAX_PATH, SessionCookie};

const PATH: StringConstraints = StringConstraints {
    test: pattern::cookie_path,
    max: MAX_PATH,
    allowed: "a path of printable ASCII without ';' is allowed",
};

const DOMAIN: StringConstraints =
    StringConstraints { test: pattern::subdomain, max: MAX_NAME, allowed: "a DNS name in lower case is allowed" };

pub(super) fn attributes(cookie: SessionCookie, check: &mut Checker) -> CookieAttributes {
    check.optional("spec.sessionCookie.path", cookie.path.as_deref(), &PATH);
    check.optional("spec.sessionCookie.domain", cookie.domain.as_deref(), &DOMAIN);
    check.choice("spec.sessionCookie.sameSite", cookie.same_site.as_deref(), &CookieAttributes::SAME_SITE);
    let mut attributes = CookieAttributes::default();
    attributes.path = cookie.path;
    attributes.domain = cookie.domain;
    attributes.same_site = cookie.same_site;
    attributes.secure = cookie.secure;
    attributes.expires = cookie.expires;
    attributes
}
