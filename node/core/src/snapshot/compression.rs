//! The settings of response compression, and which responses it applies to.

use http::header::{ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_RANGE, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, StatusCode};

/// The highest level of any coding. Compression runs on the threads that serve requests, and higher levels cost many
/// times more for a few percent.
pub const MAX_COMPRESSION_LEVEL: u32 = 6;

/// Compresses the responses of backends for clients that accept it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Compression {
    /// The codings. Of those that a client likes equally, the first is used.
    pub codings: Vec<CodingSettings>,
}

/// A content coding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Coding {
    /// RFC 1952.
    Gzip,
    /// RFC 7932.
    Brotli,
    /// RFC 8878.
    Zstd,
}

impl Coding {
    /// Its name in `Accept-Encoding` and `Content-Encoding`.
    pub fn name(self) -> &'static str {
        match self {
            Coding::Gzip => "gzip",
            Coding::Brotli => "br",
            Coding::Zstd => "zstd",
        }
    }

    /// How much a client wants this coding, in thousandths (RFC 9110 12.5.3).
    pub fn quality(self, request: &HeaderMap) -> u16 {
        let quality_of = |wanted: &str| {
            items(request, ACCEPT_ENCODING).find_map(|item| {
                let (name, weight) = item.split_once(';').unwrap_or((item, "q=1"));
                name.trim().eq_ignore_ascii_case(wanted).then(|| {
                    let number = weight.trim().strip_prefix(['q', 'Q']).and_then(|rest| rest.strip_prefix('='));
                    let number = number.and_then(|number| number.parse::<f32>().ok());
                    number.map_or(0, |number| (number.clamp(0.0, 1.0) * 1000.0).round() as u16)
                })
            })
        };
        quality_of(self.name()).or_else(|| quality_of("*")).unwrap_or(0)
    }
}

/// When and how one coding is used.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CodingSettings {
    /// The coding.
    pub coding: Coding,
    /// The level; more than [`MAX_COMPRESSION_LEVEL`] counts as that.
    pub level: u32,
    /// Bodies that are known to be shorter are not compressed.
    pub min_length: u64,
    /// The media types; `*` stands for all.
    pub types: Vec<String>,
}

impl Compression {
    /// The codings that suit a response, with their indexes. `length` is that of its body, if it is known.
    pub fn suitable<'a>(
        &'a self,
        status: StatusCode,
        headers: &'a HeaderMap,
        length: Option<u64>,
    ) -> impl Iterator<Item = (usize, &'a CodingSettings)> {
        let media = items(headers, CONTENT_TYPE).next().and_then(|value| value.split(';').next()).map(str::trim);
        let is_stream = |media: &str| {
            let starts = |start: &str| media.get(..start.len()).is_some_and(|it| it.eq_ignore_ascii_case(start));
            starts("text/event-stream") || starts("application/grpc")
        };
        let may_change = matches!(status.as_u16(), 200 | 403 | 404)
            && !headers.contains_key(CONTENT_ENCODING)
            && !headers.contains_key(CONTENT_RANGE)
            && !items(headers, CACHE_CONTROL).any(|directive| directive.eq_ignore_ascii_case("no-transform"));
        let media = media.filter(|media| may_change && !is_stream(media));
        self.codings.iter().enumerate().filter(move |(_, settings)| {
            let is_listed = |media: &str| settings.types.iter().any(|it| it == "*" || it.eq_ignore_ascii_case(media));
            media.is_some_and(is_listed) && length.is_none_or(|length| length >= settings.min_length.max(1))
        })
    }
}

/// The items of a header that is a comma-separated list.
fn items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers
        .get_all(name)
        .into_iter()
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(','))
        .map(str::trim)
}
