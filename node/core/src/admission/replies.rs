//! The local replies that depend on the settings of a filter or a policy.

use http::StatusCode;
use http::header::CONTENT_TYPE;

use crate::evaluate::RuleReply;
use crate::header_value;
use crate::local_reply::{self, DIRECT_RESPONSE, LocalReply};
use crate::snapshot::{ClientCertificateCheck, ClientCertificateMode, DirectResponse};
use crate::table::Denial;

/// The reply to a client without a certificate, unless the check admits it.
pub fn missing_certificate(check: &ClientCertificateCheck, has_tls: bool) -> Option<LocalReply> {
    if check.allow_plain && !has_tls {
        None
    } else if check.rules.mode == ClientCertificateMode::Required {
        Some(or_error_page(check, local_reply::CERTIFICATE_MISSING))
    } else {
        check.rules.subject.as_ref().map(|_| local_reply::CERTIFICATE_DENIED)
    }
}

/// The reply to a client whose certificate is not valid.
pub fn invalid_certificate(check: &ClientCertificateCheck) -> LocalReply {
    or_error_page(check, local_reply::CERTIFICATE_INVALID)
}

fn or_error_page(check: &ClientCertificateCheck, reply: LocalReply) -> LocalReply {
    check.rules.error_page.as_ref().map_or(reply, |page| LocalReply::redirect(302, page))
}

pub(super) fn direct_response(response: &DirectResponse) -> LocalReply {
    let Ok(status) = StatusCode::from_u16(response.status) else { return local_reply::RULE_BROKEN };
    let headers = response.headers.iter().cloned().collect();
    LocalReply::with_body(status, DIRECT_RESPONSE, headers, response.body.clone().into())
}

/// The reply to a request that a policy denies. `reason` names the kind of denial.
pub fn denied(reason: &'static str) -> LocalReply {
    let text = match Denial::named(reason) {
        Some(Denial::UnknownPod) => {
            "policies cannot be evaluated because the destination pod is not known yet; retry, and check that the Pod \
             named in the EndpointSlice exists"
        }
        _ => {
            "a policy denies this request; check the NetworkPolicies of the source and the destination, and the \
             AuthorizationPolicies of the destination and the Gateway"
        }
    };
    LocalReply::error(StatusCode::FORBIDDEN, reason, text)
}

/// The reply that request rules give.
pub fn rule_reply(reply: &RuleReply) -> LocalReply {
    let status = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let error = |text| LocalReply::error(status, reply.reason, text);
    match (&reply.location, &reply.body) {
        (Some(location), _) => LocalReply::redirect(reply.status, location),
        (_, Some((media_type, body))) => {
            let mut local = error("");
            let headers = header_value::from_text(media_type.as_str()).map(|value| (CONTENT_TYPE, value));
            local.headers = Some(Box::new(headers.into_iter().collect()));
            local.body = Some(Box::new(body.clone().into()));
            local
        }
        _ if *reply == RuleReply::DENIED => local_reply::CLIENT_DENIED,
        _ if *reply == RuleReply::ESCAPES => {
            error("a part of this request would lead out of the route's rewrite or redirect; do not retry it unchanged")
        }
        _ if *reply == RuleReply::TOO_COSTLY => error(
            "the route's rules rewrite this request in a cycle, or make values that are too long; check its snippets",
        ),
        _ if matches!(reply.status, 204 | 304) => error(""),
        _ if reply.reason == "rule_reply" => error("a rule of the route gives this response; check its snippets"),
        _ if reply.status == 403 => denied(reply.reason),
        _ => LocalReply::rejected(status, reply.reason),
    }
}
