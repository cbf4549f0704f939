//! The attributes that a RoutePolicy gives to session cookies.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{CookieFormat, SameSite, SessionCookie};

/// `sessionCookie`. Each field that is set replaces the rule's own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CookieAttributes {
    /// `Path`.
    pub path: Option<String>,
    /// `Domain`.
    pub domain: Option<String>,
    /// One of [`Self::SAME_SITE`].
    pub same_site: Option<String>,
    /// Whether it has `Secure`.
    pub secure: Option<bool>,
    /// Whether a permanent cookie has `Expires` besides `Max-Age`.
    pub expires: Option<bool>,
}

impl CookieAttributes {
    /// The values of `sameSite`, each with its attribute.
    pub const SAME_SITE: [(&str, Option<SameSite>); 4] = [
        ("Lax", Some(SameSite::Lax)),
        ("Strict", Some(SameSite::Strict)),
        ("None", Some(SameSite::None)),
        ("Omit", None),
    ];

    /// The entry of [`Self::SAME_SITE`] that is chosen.
    fn chosen_same_site(&self) -> Option<(&str, Option<SameSite>)> {
        Self::SAME_SITE.into_iter().find(|(name, _)| self.same_site.as_deref() == Some(name))
    }

    /// A rule's cookie with these attributes.
    pub(crate) fn cookie(&self, own: &SessionCookie) -> SessionCookie {
        SessionCookie {
            path: self.path.as_ref().unwrap_or(&own.path).clone(),
            permanent: own.permanent,
            same_site: self.chosen_same_site().and_then(|(_, value)| value).unwrap_or(own.same_site),
            secure: self.secure.or(own.secure),
            domain: self.domain.as_ref().or(own.domain.as_ref()).cloned(),
        }
    }

    /// A rule's format with these attributes.
    pub(crate) fn format(&self, own: CookieFormat) -> CookieFormat {
        CookieFormat {
            omits_same_site: self.chosen_same_site().map_or(own.omits_same_site, |(_, value)| value.is_none()),
            has_expires: self.expires.unwrap_or(own.has_expires),
        }
    }
}

impl fmt::Display for CookieAttributes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = [
            ("path", self.path.clone()),
            ("domain", self.domain.clone()),
            ("sameSite", self.same_site.clone()),
            ("secure", self.secure.map(|it| it.to_string())),
            ("expires", self.expires.map(|it| it.to_string())),
        ];
        let set = fields.into_iter().filter_map(|(name, value)| Some(format!("{name} {}", value?)));
        out.write_str(&Vec::from_iter(set).join(", "))
    }
}
