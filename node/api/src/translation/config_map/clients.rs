//! The keys about connections of clients: timeouts, TLS versions, and the proxies in front.

use std::sync::Arc;
use std::time::Duration;

use meshgate_core::filter::modifiable;
use meshgate_core::object::ControllerSettings;
use meshgate_core::sanitize::{Cidr, HEADER_BYTES, LARGEST_HEAD};
use meshgate_core::snapshot::{Forwarding, ProxyProtocol, TlsVersion, TlsVersions};
use meshgate_core::snippet::buffers;

use super::reader::Reader;
use crate::translation::check::quote;

pub(super) fn read(reader: &mut Reader<'_>, settings: &mut ControllerSettings) {
    let mut seconds = |key| {
        let parse = |text: &str| text.parse::<u32>().ok().filter(|seconds| *seconds > 0);
        let seconds = reader.parsed(key, "a whole number of seconds, at least 1", parse);
        seconds.map(|seconds| Duration::from_secs(seconds.into()))
    };
    settings.parameters.header_timeout = seconds("client-header-timeout");
    settings.parameters.idle_timeout = seconds("keep-alive");
    settings.traffic.client_body_timeout = seconds("client-body-timeout");
    settings.traffic.head_size = head_size(reader);
    let is_silent = ["disable-access-log", "disable-http-access-log"].map(|key| reader.flag(key) == Some(true));
    settings.parameters.access_log = is_silent.contains(&true).then_some(false);
    settings.traffic.keep_underscores = reader.flag("enable-underscores-in-headers") == Some(true);
    settings.traffic.omit_request_id = reader.flag("generate-request-id") == Some(false);
    settings.tls_versions = tls_versions(reader);
    proxies(reader, settings);
}

/// The size of a request head, or 0 if the default is enough.
fn head_size(reader: &mut Reader<'_>) -> usize {
    const KEY: &str = "large-client-header-buffers";
    let parse = |text: &str| buffers(&text.split_whitespace().collect::<Vec<_>>());
    let bytes = reader.parsed(KEY, "a number of buffers and their size, like 4 16k", parse).unwrap_or(0);
    if bytes > LARGEST_HEAD {
        reader.warn(KEY, format!("applies only in part: a request head may have {} KiB", LARGEST_HEAD / 1024));
    }
    if bytes > HEADER_BYTES { bytes.min(LARGEST_HEAD) } else { 0 }
}

fn tls_versions(reader: &mut Reader<'_>) -> TlsVersions {
    const KEY: &str = "ssl-protocols";
    let (mut versions, mut has_older) = (Vec::new(), false);
    for name in reader.text(KEY).unwrap_or_default().split_whitespace() {
        match name.to_ascii_lowercase().as_str() {
            "tlsv1.2" => versions.push(TlsVersion::V12),
            "tlsv1.3" => versions.push(TlsVersion::V13),
            "sslv2" | "sslv3" | "tlsv1" | "tlsv1.1" => has_older = true,
            _ => {
                reader.deny(KEY, &format!("{} is not a TLS version like TLSv1.3", quote(name)));
                break;
            }
        }
    }
    if has_older {
        reader.warn(KEY, "applies only in part: clients need TLS 1.2 or later");
    }
    TlsVersions { min: versions.iter().min().copied(), max: versions.iter().max().copied() }
}

fn proxies(reader: &mut Reader<'_>, settings: &mut ControllerSettings) {
    const HEADER: &str = "forwarded-for-header";
    let [forwarded, real_ip, proxy_protocol, full_chain] =
        ["use-forwarded-headers", "enable-real-ip", "use-proxy-protocol", "compute-full-forwarded-for"]
            .map(|key| reader.flag(key) == Some(true));
    let all = |ranges: &[&str]| ranges.iter().filter_map(|range| range.parse().ok()).collect::<Arc<[Cidr]>>();
    let ranges = reader.ranges("proxy-real-ip-cidr").map(Arc::<[Cidr]>::from);
    if proxy_protocol {
        let from = ranges.clone().unwrap_or_else(|| all(&["0.0.0.0/0", "::/0"]));
        settings.parameters.proxy_protocol = Some(ProxyProtocol { from, optional: false });
    }
    let name = reader.text(HEADER).filter(|name| !name.eq_ignore_ascii_case("x-forwarded-for"));
    // With the PROXY protocol, `enable-real-ip` takes the address from there and not from a header.
    if !(forwarded || real_ip && !proxy_protocol) {
        return;
    }
    let client_header = name.and_then(modifiable);
    if let (Some(name), None) = (name, &client_header) {
        reader.deny(HEADER, &format!("{} is not a header name", quote(name)));
    }
    settings.parameters.trusted_proxies = Some(ranges.unwrap_or_else(|| all(&["0.0.0.0/0"])));
    settings.traffic.forwarding =
        Some(Forwarding { client_header, address_only: !forwarded, hide_chain: !(forwarded && full_chain) });
}
