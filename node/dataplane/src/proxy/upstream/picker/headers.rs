//! Applies an endpoint picker's changes to headers.

use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use meshgate_core::sanitize::{self, HEADER_LINES};

use super::messages::{HeaderMutation, ImmediateResponse, PseudoHeaders};
use super::{Cause, Ending};
use crate::proxy::exchange::grpc::append_action::{ADD_IF_ABSENT, OVERWRITE_IF_EXISTS};
use crate::proxy::local_reply::{LocalReply, PICKER_RESPONSE};

/// Returns `sent` with the picker's changes. Pickers repeat the headers that they got, so only a different value counts as
/// a change. `Content-Length` follows from the body, whatever the picker says.
///
/// # Errors
/// A header is invalid, or the picker has changed a pseudo-header or one that `is_reserved`.
pub(crate) fn changed(
    (pseudo, sent): (PseudoHeaders<'_>, &HeaderMap),
    changes: &HeaderMutation,
    is_reserved: impl Fn(&str) -> bool,
) -> Result<HeaderMap, Ending> {
    if changes.set_headers.len().max(changes.remove_headers.len()) > HEADER_LINES {
        return Err(Cause::InvalidReply.because("it changes too many headers"));
    }
    let forbidden = |name: &str| Cause::ForbiddenChange.because(format!("it changes the header {name}"));
    let mut headers = sent.clone();
    for name in changes.remove_headers.iter().filter_map(|name| HeaderName::try_from(name).ok()) {
        headers.remove(name);
    }
    // The first value for a name replaces those that were sent, and further values join it.
    let mut replaced = HeaderMap::<()>::default();
    for (option, header) in changes.set_headers.iter().filter_map(|it| Some((it, it.header.as_ref()?))) {
        let value = if header.raw_value.is_empty() { header.value.as_bytes() } else { &header.raw_value };
        if header.key.starts_with(':') {
            if !pseudo.iter().any(|(name, own)| *name == header.key && own.as_bytes() == value) {
                return Err(forbidden(&header.key));
            }
            continue;
        }
        let (Ok(name), Ok(value)) = (HeaderName::try_from(&header.key), HeaderValue::from_bytes(value.trim_ascii()))
        else {
            return Err(Cause::InvalidReply.because("it sets an invalid header"));
        };
        match (option.append_action, headers.contains_key(&name)) {
            (ADD_IF_ABSENT, true) | (OVERWRITE_IF_EXISTS, false) => {}
            _ if option.append.is_some_and(|it| it.value) || replaced.insert(&name, ()).is_some() => {
                headers.append(name, value);
            }
            _ => drop(headers.insert(name, value)),
        }
    }
    headers.remove(CONTENT_LENGTH);
    for length in sent.get_all(CONTENT_LENGTH) {
        headers.append(CONTENT_LENGTH, length.clone());
    }
    let mut different = sent.keys().chain(headers.keys()).filter(|name| sent.get_all(*name) != headers.get_all(*name));
    let reserved = different.find(|name| is_reserved(name.as_str())).map(|name| forbidden(name.as_str()));
    reserved.map_or(Ok(headers), Err)
}

/// The picker's own response to the client.
pub(super) fn immediate_response(response: ImmediateResponse) -> Ending {
    let code = response.status.and_then(|status| u16::try_from(status.code).ok());
    let Some(status) = code.filter(|code| (200..600).contains(code)).and_then(|it| StatusCode::from_u16(it).ok())
    else {
        return Cause::InvalidReply.because("its immediate response has no valid status");
    };
    match changed((&[], &HeaderMap::new()), &response.headers.unwrap_or_default(), |_| false) {
        Ok(mut headers) => {
            // It leaves no header that frames the body or belongs to a connection.
            sanitize::interim(&mut headers);
            Ending::Responded(Box::new(LocalReply::with_body(status, PICKER_RESPONSE, headers, response.body)))
        }
        Err(invalid) => invalid,
    }
}
