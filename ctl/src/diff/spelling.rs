//! Spells the values of settings in plain words. What is absent or empty has no text.

use std::ops::RangeInclusive;
use std::time::Duration;

use http::HeaderName;
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::rules::Statement;
use meshgate_core::snapshot::{
    AuthCache, AuthOptions, AuthProtocol, CertificateForwarding, Coding, CodingSettings, CredentialSource, ErrorPage,
    Failover, FailoverConditions, Forwarding, HealthCheck, LocalHost, MirrorRequest, PageContent, PortSettings,
    ProxyProtocol, ResponseRewrite, Retry, RetryConstraint, SameSite, SessionAffinity, SessionCookie,
    SessionPersistence, StandardAuth, SubjectName, TlsVersion, TlsVersions, TrafficSettings, Transport,
};
use meshgate_core::template::{Template, Variable};
use serde_json::Value;

use super::text;

/// A value as the report shows it. The comparison uses the same text, so it must leave nothing out.
pub trait Spell {
    /// The text.
    fn spell(&self) -> String;

    /// The text within that of another value.
    fn spell_nested(&self) -> String {
        self.spell()
    }
}

/// Implements [`Spell`] with an expression.
macro_rules! spell_as {
    ($($type:ty),+ => |$value:ident| $text:expr) => {
        $(impl Spell for $type {
            fn spell(&self) -> String {
                let $value = self;
                $text.to_string()
            }
        })+
    };
}

/// Implements [`Spell`] as `name value` for each field. It does not compile if the list lacks one.
macro_rules! spell_fields {
    ($($type:ident { $($field:ident),+ })+) => {
        $(impl Spell for $type {
            fn spell(&self) -> String {
                let $type { $($field),+ } = self;
                named([$((stringify!($field), $field.spell_nested())),+])
            }

            fn spell_nested(&self) -> String {
                format!("({})", self.spell())
            }
        })+
    };
}

fn named<'n>(fields: impl IntoIterator<Item = (&'n str, String)>) -> String {
    let present = fields.into_iter().filter(|(_, value)| !value.is_empty());
    Vec::from_iter(present.map(|(name, value)| format!("{} {value}", name.replace('_', " ")))).join("; ")
}

/// Spells the serialized form of a non-exhaustive type, whose fields cannot be listed here.
pub fn serialized(value: &Value) -> String {
    let nested = |value: &Value| match serialized(value) {
        text if !text.is_empty() && (value.is_array() || value.is_object()) => format!("({text})"),
        text => text,
    };
    match value {
        Value::Null => String::new(),
        Value::Array(items) => Vec::from_iter(items.iter().map(nested)).join(", "),
        Value::Object(fields) => named(fields.iter().map(|(name, value)| (name.as_str(), nested(value)))),
        Value::String(text) => text.spell(),
        other => other.to_string(),
    }
}

impl Spell for LocalHost {
    fn spell(&self) -> String {
        let LocalHost { namespaces } = self;
        let owners = if namespaces.is_empty() { "any namespace".to_owned() } else { namespaces.join(" or ") };
        format!("this Gateway, if a route in {owners} has that host")
    }
}

spell_fields! {
    AuthCache { key, lifetimes }
    AuthOptions { path, tls, local, redirect, set_headers, variables, always_set_cookie, cache, any_of, rules, standard }
    CodingSettings { coding, level, min_length, types }
    ErrorPage { codes, intercept, content }
    Failover { on, tries, within }
    FailoverConditions { error, timeout, invalid_response, codes, non_idempotent }
    HealthCheck { path, host, statuses, interval, timeout, unhealthy_after, healthy_after }
    MirrorRequest { host, target, body }
    PortSettings { port, reads_proxy_header, sends_proxy_header }
    ProxyProtocol { from, optional }
    ResponseRewrite { redirect, cookie_domain, cookie_path }
    Retry { attempts, codes, backoff }
    RetryConstraint { percent, interval, min_retries, min_interval }
    SessionCookie { path, permanent, same_site, secure, domain }
    SessionPersistence { name, cookie, absolute_timeout, idle_timeout }
    StandardAuth { protocol, request_headers, max_body }
    TlsVersions { min, max }
}

spell_as!(bool, u16, u32, u64, Cidr, HeaderName => |value| value);
spell_as!(Statement => |value| text::fingerprint(value));
spell_as!(Duration, SameSite, CertificateForwarding => |value| format_args!("{value:?}"));
spell_as!(Template => |template| template.as_str().spell());
spell_as!(RangeInclusive<u16> => |range| format_args!("{}-{}", range.start(), range.end()));
spell_as!(Coding => |coding| coding.name());
spell_as!(str, String => |text| {
    let is_word = !text.is_empty() && !text.contains([' ', ',', ';', '(', ')', '"']);
    if is_word { text.to_owned() } else { format!("{text:?}") }
});
spell_as!(Transport => |transport| match transport {
    Transport::Tcp => "TCP",
    Transport::Udp => "UDP",
});
spell_as!(AuthProtocol => |protocol| match protocol {
    AuthProtocol::Http => "HTTP",
    AuthProtocol::Grpc => "gRPC",
});
spell_as!(TlsVersion => |version| match version {
    TlsVersion::V12 => "1.2",
    TlsVersion::V13 => "1.3",
});
spell_as!(SubjectName => |name| match name {
    SubjectName::Dns(name) => format!("DNS:{name}"),
    SubjectName::Uri(name) => format!("URI:{name}"),
});
spell_as!(SessionAffinity => |affinity| match affinity {
    SessionAffinity::None => String::new(),
    SessionAffinity::ClientIp { timeout } => format!("by client address for {}", timeout.spell()),
});
spell_as!(PageContent => |content| match content {
    PageContent::Inline(pages) => format!("inline {}", text::fingerprint(pages)),
    PageContent::Backend(target) => format!("from {} {}", text::target(target), text::fingerprint(target)),
});
spell_as!(CredentialSource => |source| match source {
    CredentialSource::Header { name, prefix } if prefix.is_empty() => format!("the header {name}"),
    CredentialSource::Header { name, prefix } => format!("the header {name} after {}", prefix.spell()),
    CredentialSource::Cookie(name) => format!("the cookie {name}"),
    CredentialSource::Query(name) => format!("the query parameter {name}"),
});

/// Without the filters, the request ID, the shortened `X-Forwarded-For`, the head size and the status for rate limits,
/// which are compared elsewhere.
impl Spell for TrafficSettings {
    fn spell(&self) -> String {
        let TrafficSettings {
            filters: _,
            omit_request_id: _,
            head_size: _,
            rate_limit_status: _,
            forwarding,
            keep_underscores,
            client_body_timeout,
            concurrency_limit_status,
            ports,
        } = self;
        let Forwarding { client_header, address_only, hide_chain: _ } = forwarding.clone().unwrap_or_default();
        named([
            ("client address header", client_header.spell()),
            ("trust in proxies", address_only.then_some("address only").spell()),
            ("underscores in headers", keep_underscores.then_some("kept").spell()),
            ("client body timeout", client_body_timeout.spell()),
            ("concurrency limit status", concurrency_limit_status.spell()),
            ("ports", ports.spell()),
        ])
    }
}

impl Spell for Variable {
    fn spell(&self) -> String {
        match self {
            Variable::Group(number) => format!("${number}"),
            Variable::Header(name) => format!("the header {name}"),
            Variable::Cookie(name) => format!("the cookie {name}"),
            Variable::Argument(name) => format!("the query parameter {name}"),
            Variable::ResponseHeader(name) => format!("the response header {name}"),
            named => format!("${}", named.name().unwrap_or_default()),
        }
    }
}

impl<T: Spell + ?Sized> Spell for &T {
    fn spell(&self) -> String {
        T::spell(self)
    }

    fn spell_nested(&self) -> String {
        T::spell_nested(self)
    }
}

impl<T: Spell> Spell for Option<T> {
    fn spell(&self) -> String {
        self.as_ref().map(T::spell).unwrap_or_default()
    }

    fn spell_nested(&self) -> String {
        self.as_ref().map(T::spell_nested).unwrap_or_default()
    }
}

impl<T: Spell> Spell for [T] {
    fn spell(&self) -> String {
        Vec::from_iter(self.iter().map(T::spell_nested)).join(", ")
    }
}

impl<T: Spell> Spell for Vec<T> {
    fn spell(&self) -> String {
        self.as_slice().spell()
    }
}

impl<A: Spell, B: Spell> Spell for (A, B) {
    fn spell(&self) -> String {
        format!("{} to {}", self.0.spell_nested(), self.1.spell_nested())
    }
}
