//! The keys about headers and compression.

use meshgate_core::filter::modifiable;
use meshgate_core::header_value;
use meshgate_core::object::ControllerSettings;
use meshgate_core::snapshot::{Coding, CodingSettings, Compression, Filter, MAX_COMPRESSION_LEVEL, ResponseDefaults};

use super::reader::{Reader, list};

/// The default of `hsts-max-age`: a year.
const HSTS_MAX_AGE: u32 = 31_536_000;

/// The default of `gzip-types`. That of `brotli-types` has one more.
const TYPES: &str = "application/atom+xml application/javascript application/json application/rss+xml \
                     application/vnd.ms-fontobject application/x-font-ttf application/x-javascript \
                     application/x-web-app-manifest+json application/xhtml+xml application/xml font/opentype \
                     image/svg+xml image/x-icon text/css text/javascript text/plain text/x-component";

pub(super) fn read(reader: &mut Reader<'_>, settings: &mut ControllerSettings) {
    let brotli = coding(reader, Coding::Brotli, ("enable-brotli", "brotli"), (4, 20));
    let gzip = coding(reader, Coding::Gzip, ("use-gzip", "gzip"), (1, 256));
    let codings: Vec<_> = brotli.into_iter().chain(gzip).collect();
    if !codings.is_empty() {
        settings.traffic.filters.push(Filter::Compress(Compression { codings }));
    }
    let hide = hidden(reader).iter().filter_map(|name| modifiable(name)).collect();
    let defaults = ResponseDefaults { hide, hsts: hsts(reader).and_then(header_value::from_text), set: Vec::new() };
    settings.traffic.filters.push(Filter::ResponseDefaults(Box::new(defaults)));
    settings.add_headers = reader.reference("add-headers");
    settings.proxy_set_headers = reader.reference("proxy-set-headers");
    settings.redirect_status = reader.parsed("http-redirect-code", "301, 302, 307 or 308", |text| {
        text.parse().ok().filter(|status| [301, 302, 307, 308].contains(status))
    });
}

fn hidden(reader: &mut Reader<'_>) -> Vec<String> {
    const KEY: &str = "hide-headers";
    let mut names = Vec::new();
    if reader.flag("allow-backend-server-header") != Some(true) {
        names.push("server".to_owned());
    }
    for name in list(reader.text(KEY).unwrap_or_default()) {
        match modifiable(name) {
            Some(name) => names.push(name.as_str().to_owned()),
            None => reader.invalid(KEY, name, "the name of a header that does not frame the message"),
        }
    }
    names.sort();
    names.dedup();
    names
}

fn hsts(reader: &mut Reader<'_>) -> Option<String> {
    let max_age = reader.number("hsts-max-age").unwrap_or(HSTS_MAX_AGE);
    let subdomains = if reader.flag("hsts-include-subdomains") == Some(false) { "" } else { "; includeSubDomains" };
    let preload = if reader.flag("hsts-preload") == Some(true) { "; preload" } else { "" };
    (reader.flag("hsts") != Some(false)).then(|| format!("max-age={max_age}{subdomains}{preload}"))
}

/// Reads the keys of one coding. `switch` turns it on, and the others start with `prefix`.
fn coding(
    reader: &mut Reader<'_>,
    coding: Coding,
    (switch, prefix): (&str, &str),
    (default_level, default_length): (u32, u32),
) -> Option<CodingSettings> {
    let key = format!("{prefix}-level");
    let level = reader.number(&key).unwrap_or(default_level);
    let min_length = reader.number(&format!("{prefix}-min-length")).unwrap_or(default_length).into();
    let listed = reader.text(&format!("{prefix}-types"));
    reader.flag(switch).filter(|on| *on)?;
    if level > MAX_COMPRESSION_LEVEL {
        reader.warn(&key, format!("is lowered to {MAX_COMPRESSION_LEVEL}, because higher levels would delay requests"));
    }
    let extra = (listed.is_none() && coding == Coding::Brotli).then_some("application/xml+rss");
    // nginx always compresses HTML.
    let types = listed.unwrap_or(TYPES).split_whitespace().chain(extra).chain(["text/html"]);
    let types = types.map(|media| media.trim_matches(['"', '\'']).to_ascii_lowercase()).collect();
    Some(CodingSettings { coding, level: level.min(MAX_COMPRESSION_LEVEL), min_length, types })
}
