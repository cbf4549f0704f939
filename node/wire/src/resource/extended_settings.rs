//! The settings of a RoutePolicy that travel as extensions.

use meshgate_core::intent::HttpsRedirect;
use meshgate_core::resource::PolicySettings;
use meshgate_core::snapshot::{
    AppProtocol, BodyChanges, HeaderTemplate, HiddenErrors, Standby, TextReplacement, UrlChange,
};
use prost::Message;

use super::cookie_attributes::{self, CookieMessage};

#[derive(Message)]
pub(super) struct SettingsMessage {
    #[prost(bool, optional, tag = "1")]
    request_buffering: Option<bool>,
    #[prost(message, optional, tag = "2")]
    session_cookie: Option<CookieMessage>,
    #[prost(message, optional, tag = "3")]
    rewrite: Option<UrlMessage>,
    #[prost(message, optional, tag = "4")]
    redirect: Option<UrlMessage>,
    #[prost(message, repeated, tag = "5")]
    request_headers: Vec<HeaderMessage>,
    #[prost(message, repeated, tag = "6")]
    response_headers: Vec<HeaderMessage>,
    #[prost(message, optional, tag = "7")]
    response_body: Option<BodyMessage>,
    #[prost(uint64, optional, tag = "8")]
    max_head_size: Option<u64>,
    #[prost(bool, optional, tag = "9")]
    refuses_trace: Option<bool>,
    #[prost(bool, optional, tag = "10")]
    has_nginx_cors: Option<bool>,
    #[prost(bool, optional, tag = "11")]
    uses_unverified_tls: Option<bool>,
    #[prost(message, optional, tag = "12")]
    success_headers: Option<HeadersMessage>,
    #[prost(message, optional, tag = "13")]
    hidden_errors: Option<ErrorsMessage>,
    #[prost(bool, optional, tag = "14")]
    keeps_underscores: Option<bool>,
    #[prost(message, optional, tag = "15")]
    standby: Option<StandbysMessage>,
    /// The index in [`HTTPS_REDIRECTS`].
    #[prost(uint32, optional, tag = "16")]
    https_redirect: Option<u32>,
    #[prost(uint32, optional, tag = "17")]
    https_redirect_status: Option<u32>,
    #[prost(string, optional, tag = "18")]
    hsts: Option<String>,
    #[prost(uint64, optional, tag = "19")]
    default_body_size: Option<u64>,
    #[prost(uint32, optional, tag = "20")]
    rate_limit_status: Option<u32>,
    #[prost(bool, optional, tag = "21")]
    has_rate_limit_headers: Option<bool>,
    #[prost(bool, optional, tag = "22")]
    is_logged: Option<bool>,
    #[prost(bool, optional, tag = "23")]
    uses_http2: Option<bool>,
}

const HTTPS_REDIRECTS: [HttpsRedirect; 3] = [HttpsRedirect::Never, HttpsRedirect::WithTls, HttpsRedirect::Always];

#[derive(Message)]
struct StandbysMessage {
    #[prost(message, repeated, tag = "1")]
    all: Vec<StandbyMessage>,
}

#[derive(Message)]
struct StandbyMessage {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, optional, tag = "2")]
    namespace: Option<String>,
    #[prost(string, tag = "3")]
    name: String,
}

#[derive(Message)]
struct ErrorsMessage {
    #[prost(uint32, repeated, tag = "1")]
    codes: Vec<u32>,
    #[prost(bool, tag = "2")]
    intercept: bool,
}

#[derive(Message)]
struct HeadersMessage {
    #[prost(message, repeated, tag = "1")]
    headers: Vec<HeaderMessage>,
}

#[derive(Message)]
struct UrlMessage {
    #[prost(string, optional, tag = "1")]
    regex: Option<String>,
    #[prost(string, tag = "2")]
    to: String,
    #[prost(bool, tag = "3")]
    drops_query: bool,
    #[prost(uint32, optional, tag = "4")]
    status: Option<u32>,
}

#[derive(Message)]
struct HeaderMessage {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    template: String,
}

#[derive(Message)]
struct BodyMessage {
    #[prost(message, repeated, tag = "1")]
    replace: Vec<ReplacementMessage>,
    #[prost(bool, tag = "2")]
    only_first: bool,
    #[prost(string, repeated, tag = "3")]
    types: Vec<String>,
}

#[derive(Message)]
struct ReplacementMessage {
    #[prost(string, tag = "1")]
    text: String,
    #[prost(string, tag = "2")]
    with: String,
}

pub(super) fn encode(settings: &PolicySettings) -> SettingsMessage {
    let url = |it: UrlChange| UrlMessage {
        regex: it.regex,
        to: it.to,
        drops_query: it.drops_query,
        status: it.status.map(u32::from),
    };
    let header = |it: HeaderTemplate| HeaderMessage { name: it.name, template: it.template };
    let body = |it: BodyChanges| BodyMessage {
        replace: it.replace.into_iter().map(|it| ReplacementMessage { text: it.text, with: it.with }).collect(),
        only_first: it.only_first,
        types: it.types,
    };
    let standby = |it: Standby| StandbyMessage { kind: it.kind, namespace: it.namespace, name: it.name };
    SettingsMessage {
        standby: settings.standby.clone().map(|all| StandbysMessage { all: all.into_iter().map(standby).collect() }),
        request_buffering: settings.request_buffering,
        session_cookie: settings.session_cookie.clone().map(cookie_attributes::encode),
        rewrite: settings.rewrite.clone().map(url),
        redirect: settings.redirect.clone().map(url),
        request_headers: settings.request_headers.iter().cloned().map(header).collect(),
        response_headers: settings.response_templates.iter().cloned().map(header).collect(),
        success_headers: settings
            .success_headers
            .clone()
            .map(|all| HeadersMessage { headers: all.into_iter().map(header).collect() }),
        response_body: settings.response_body.clone().map(body),
        max_head_size: settings.max_head_size,
        refuses_trace: settings.refuses_trace,
        keeps_underscores: settings.keeps_underscores,
        has_nginx_cors: settings.has_nginx_cors,
        uses_unverified_tls: settings.uses_unverified_tls,
        https_redirect: (0..).zip(HTTPS_REDIRECTS).find(|(_, it)| Some(*it) == settings.https_redirect).map(|it| it.0),
        https_redirect_status: settings.https_redirect_status.map(u32::from),
        hsts: settings.hsts.clone(),
        default_body_size: settings.default_body_size,
        rate_limit_status: settings.rate_limit_status.map(u32::from),
        has_rate_limit_headers: settings.has_rate_limit_headers,
        is_logged: settings.is_logged,
        uses_http2: settings.backend_protocol.map(|it| it == AppProtocol::H2c),
        hidden_errors: settings
            .hidden_errors
            .clone()
            .map(|it| ErrorsMessage { codes: it.codes.into_iter().map(u32::from).collect(), intercept: it.intercept }),
    }
}

pub(super) fn decode(message: SettingsMessage, settings: &mut PolicySettings) {
    let header = |it: HeaderMessage| HeaderTemplate::new(it.name, it.template);
    let standby = |it: StandbyMessage| Standby::new(it.kind, it.namespace, it.name);
    settings.standby = message.standby.map(|list| list.all.into_iter().map(standby).collect());
    settings.request_buffering = message.request_buffering;
    settings.session_cookie = message.session_cookie.map(cookie_attributes::decode);
    settings.rewrite = message.rewrite.map(decode_url);
    settings.redirect = message.redirect.map(decode_url);
    settings.request_headers = message.request_headers.into_iter().map(header).collect();
    settings.response_templates = message.response_headers.into_iter().map(header).collect();
    settings.success_headers = message.success_headers.map(|all| all.headers.into_iter().map(header).collect());
    settings.response_body = message.response_body.map(decode_body);
    settings.max_head_size = message.max_head_size;
    settings.refuses_trace = message.refuses_trace;
    settings.keeps_underscores = message.keeps_underscores;
    settings.has_nginx_cors = message.has_nginx_cors;
    settings.uses_unverified_tls = message.uses_unverified_tls;
    // A later version's value may ask for more redirects than this one knows.
    let redirect = |index: u32| HTTPS_REDIRECTS.get(index as usize).copied().unwrap_or(HttpsRedirect::Always);
    settings.https_redirect = message.https_redirect.map(redirect);
    settings.https_redirect_status = message.https_redirect_status.and_then(|status| status.try_into().ok());
    settings.hsts = message.hsts;
    settings.default_body_size = message.default_body_size;
    settings.rate_limit_status = message.rate_limit_status.and_then(|status| status.try_into().ok());
    settings.has_rate_limit_headers = message.has_rate_limit_headers;
    settings.is_logged = message.is_logged;
    settings.backend_protocol = message.uses_http2.map(|it| if it { AppProtocol::H2c } else { AppProtocol::Http1 });
    settings.hidden_errors = message.hidden_errors.map(|it| {
        HiddenErrors::new(it.codes.into_iter().filter_map(|code| code.try_into().ok()).collect(), it.intercept)
    });
}

fn decode_url(message: UrlMessage) -> UrlChange {
    let mut change = UrlChange::default();
    change.regex = message.regex;
    change.to = message.to;
    change.drops_query = message.drops_query;
    change.status = message.status.map(|status| u16::try_from(status).unwrap_or(u16::MAX));
    change
}

fn decode_body(message: BodyMessage) -> BodyChanges {
    let mut changes = BodyChanges::default();
    changes.replace = message.replace.into_iter().map(|it| TextReplacement::new(it.text, it.with)).collect();
    changes.only_first = message.only_first;
    changes.types = message.types;
    changes
}
