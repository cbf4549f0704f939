//! A Gateway's traffic settings and their filters, to messages and back.

use http::HeaderName;
use meshgate_core::filter::modifiable;
use meshgate_core::header_value;
use meshgate_core::snapshot::{
    Blocklist, Coding, CodingSettings, Compression, Forwarding, PortSettings, ResponseDefaults, ValuePatterns,
};
use meshgate_core::template::Template;
use meshgate_proto::snapshot as pb;

pub(super) mod encode {
    use super::*;

    pub(in crate::resource) fn forwarding(forwarding: &Forwarding) -> pb::Forwarding {
        let client_header = forwarding.client_header.as_ref().map(|name| name.as_str().to_owned());
        pb::Forwarding { client_header, address_only: forwarding.address_only, hide_chain: forwarding.hide_chain }
    }

    pub(in crate::resource) fn port_settings(settings: &PortSettings) -> pb::PortSettings {
        let PortSettings { port, reads_proxy_header, sends_proxy_header } = *settings;
        pb::PortSettings { port: port.into(), reads_proxy_header, sends_proxy_header }
    }

    pub(in crate::resource) fn blocklist(list: &Blocklist) -> pb::Blocklist {
        let patterns = |patterns: &ValuePatterns| {
            let (values, regexes) = patterns.sources();
            Some(pb::ValuePatterns { values: values.to_vec(), regexes: regexes.to_vec() })
        };
        let clients = list.clients.iter().map(ToString::to_string).collect();
        pb::Blocklist { clients, user_agents: patterns(&list.user_agents), referers: patterns(&list.referers) }
    }

    pub(in crate::resource) fn compression(compression: &Compression) -> pb::Compression {
        let coding = |settings: &CodingSettings| pb::CodingSettings {
            name: settings.coding.name().to_owned(),
            level: settings.level,
            min_length: settings.min_length,
            types: settings.types.clone(),
        };
        pb::Compression { codings: compression.codings.iter().map(coding).collect() }
    }

    pub(in crate::resource) fn response_defaults(defaults: &ResponseDefaults) -> pb::ResponseDefaults {
        let hide = defaults.hide.iter().map(ToString::to_string).collect();
        let hsts = defaults.hsts.as_ref().map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        pb::ResponseDefaults { hide, hsts, set: headers(&defaults.set) }
    }

    pub(in crate::resource) fn headers(headers: &[(HeaderName, Template)]) -> Vec<pb::Header> {
        headers.iter().map(|(name, value)| pb::Header { name: name.to_string(), value: value.to_string() }).collect()
    }
}

pub(super) mod decode {
    use super::*;

    /// The error says what is malformed.
    type Decoded<T> = Result<T, &'static str>;

    fn all<T, U>(list: Vec<T>, one: impl Fn(T) -> Decoded<U>) -> Decoded<Vec<U>> {
        list.into_iter().map(one).collect()
    }

    fn header_name(name: String) -> Decoded<HeaderName> {
        modifiable(&name).ok_or("a header name is invalid")
    }

    pub(in crate::resource) fn forwarding(message: pb::Forwarding) -> Decoded<Forwarding> {
        let client_header = message.client_header.map(header_name).transpose()?;
        Ok(Forwarding { client_header, address_only: message.address_only, hide_chain: message.hide_chain })
    }

    pub(in crate::resource) fn port_settings(message: pb::PortSettings) -> Decoded<PortSettings> {
        let pb::PortSettings { port: number, reads_proxy_header, sends_proxy_header } = message;
        Ok(PortSettings {
            port: u16::try_from(number).map_err(|_| "a port is out of range")?,
            reads_proxy_header,
            sends_proxy_header,
        })
    }

    pub(in crate::resource) fn blocklist(message: pb::Blocklist) -> Decoded<Blocklist> {
        let patterns = |message: Option<pb::ValuePatterns>| {
            let pb::ValuePatterns { values, regexes } = message.unwrap_or_default();
            ValuePatterns::new(values, regexes).map_err(|_| "a regex of a blocklist is invalid")
        };
        let range = |text: String| text.parse().map_err(|_| "a CIDR range is invalid");
        let (user_agents, referers) = (patterns(message.user_agents)?, patterns(message.referers)?);
        Ok(Blocklist { clients: all(message.clients, range)?, user_agents, referers })
    }

    pub(in crate::resource) fn coding(name: &str) -> Option<Coding> {
        [Coding::Gzip, Coding::Brotli, Coding::Zstd].into_iter().find(|coding| coding.name() == name)
    }

    /// An unknown coding is left out: its clients get another one, or none.
    pub(in crate::resource) fn compression(message: pb::Compression) -> Compression {
        let known = |pb::CodingSettings { name, level, min_length, types }| {
            Some(CodingSettings { coding: coding(&name)?, level, min_length, types })
        };
        Compression { codings: message.codings.into_iter().filter_map(known).collect() }
    }

    pub(in crate::resource) fn response_defaults(message: pb::ResponseDefaults) -> Decoded<ResponseDefaults> {
        let hsts =
            message.hsts.map(|value| header_value::from_text(value).ok_or("a header value is invalid")).transpose()?;
        Ok(ResponseDefaults { hide: all(message.hide, header_name)?, hsts, set: headers(message.set)? })
    }

    pub(in crate::resource) fn headers(messages: Vec<pb::Header>) -> Decoded<Vec<(HeaderName, Template)>> {
        all(messages, |pb::Header { name, value }| {
            Ok((header_name(name)?, Template::parse(&value).map_err(|_| "a template is invalid")?))
        })
    }
}
