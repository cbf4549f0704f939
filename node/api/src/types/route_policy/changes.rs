//! The fields of a RoutePolicy that change URLs, headers and bodies, with their bounds.

use meshgate_core::intent::HttpsRedirect;

use super::*;

pub(crate) const MAX_REPLACEMENTS: usize = 16;
/// The longest text that is replaced in a body, and the longest replacement.
pub(crate) const MAX_REPLACED_TEXT: usize = 4096;
/// Each with whether it is that of ingress-nginx.
pub(crate) const CORS_HANDLING: [(&str, bool); 2] = [("Standard", false), ("IngressNginx", true)];
pub(crate) const HTTPS_REDIRECTS: [(&str, HttpsRedirect); 3] =
    [named(HttpsRedirect::Always), named(HttpsRedirect::WithTls), named(HttpsRedirect::Never)];

const fn named(when: HttpsRedirect) -> (&'static str, HttpsRedirect) {
    (when.name(), when)
}

crd_structs! {
    struct Https {
        /// Which requests without TLS are redirected to HTTPS, before any credentials are asked for. WithListener redirects
        /// those that match a route, if the Gateway has an HTTPS listener for their host. It spares a rule for ACME
        /// challenges, and an Ingress keeps its own redirect.
        redirect: Option<String> => [one_of(&HTTPS_REDIRECTS.map(|(name, _)| name))],
        /// 301, 302, 303, 307 or 308. The default is 308.
        redirect_status_code: Option<i64> => [within(301..=308)],
        /// The header Strict-Transport-Security for all responses of HTTPS listeners, such as max-age=31536000. An empty value sets none.
        strict_transport_security: Option<String> => [max_length(MAX_TEXT)],
    }

    struct Rewrite {
        /// Only a path in which this regular expression is found is changed. Without it, every path is.
        regex: Option<String> => [text(MAX_PATH)],
        /// The new path, with an optional query. It may have variables, and $1 to $9 for the groups of regex, or else for
        /// those of the rule's own path.
        to: String => [text(MAX_URL)],
        /// Whether the request's query is appended. The default is true.
        keep_query: Option<bool>,
    } => [required(&["to"])]

    struct Redirect {
        /// Only a path in which this regular expression is found is redirected. Without it, every path is.
        regex: Option<String> => [text(MAX_PATH)],
        /// A URL or a path, with variables and groups as in rewrite.
        to: String => [text(MAX_URL)],
        /// Whether the request's query is appended. The default is true, unless to has $request_uri.
        keep_query: Option<bool>,
        /// 301, 302, 303, 307 or 308. The default is 302.
        status_code: Option<i64> => [within(301..=308)],
    } => [required(&["to"])]

    struct HeaderChanges {
        /// The headers to set.
        set: Vec<TemplatedHeader> => [max_items(MAX_HEADERS)],
        /// The names of the headers to remove.
        remove: Vec<String> => [max_items(MAX_HEADERS), each(text(MAX_HEADER_NAME))],
    }

    struct TemplatedHeader {
        /// The name of the header.
        name: String => [text(MAX_HEADER_NAME)],
        /// A fixed value.
        value: Option<String> => [text(MAX_HEADER_VALUE)],
        /// A value with variables, such as $remote_addr. If it comes out empty, the header is removed.
        template: Option<String> => [text(MAX_HEADER_VALUE)],
    } => [
        required(&["name"]),
        rule("has(self.value) != has(self.template)", "exactly one of value and template must be set"),
    ]

    struct ResponseBody {
        /// The texts and their replacements.
        replace: Vec<TextReplacement> => [some_items(MAX_REPLACEMENTS)],
        /// Whether only the first occurrence of each text is replaced.
        only_first: bool,
        /// The media types that are changed besides text/html, or * for all.
        types: Vec<String> => [max_items(MAX_MEDIA_TYPES), each(text(MAX_TEXT))],
    } => [required(&["replace"])]

    struct TextReplacement {
        /// The case of its ASCII letters is ignored.
        text: String => [text(MAX_REPLACED_TEXT)],
        /// The replacement.
        with: String => [max_length(MAX_REPLACED_TEXT)],
    } => [required(&["text"])]
}
