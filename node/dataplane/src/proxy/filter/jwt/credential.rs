//! Finds and removes the credentials of a request, and removes the identity headers that a client has forged.

use std::borrow::Cow;

use http::{HeaderName, HeaderValue, header, request};
use meshgate_core::snapshot::CredentialSource;

use crate::proxy::filter::request::FilteredRequest;
use crate::proxy::state::authentication::Event;

/// A credential occurs more than once. A backend might read another one than the filter has verified.
pub(crate) struct Repeated;

/// The cookies that filters have removed from a request. The filters of later policies still read them.
#[derive(Clone, Default)]
struct RemovedCookies(Vec<u8>);

/// The credential in the first of the sources that has one.
pub(crate) fn find<'r>(
    sources: &[CredentialSource],
    request: &'r FilteredRequest<'_>,
) -> Result<Option<Cow<'r, [u8]>>, Repeated> {
    for source in sources {
        let found = match source {
            CredentialSource::Header { name, prefix } => single(request.parts.headers.get_all(name).iter())?
                .and_then(|value| without_prefix(value.as_bytes(), prefix))
                .map(Cow::Borrowed),
            CredentialSource::Cookie(name) => {
                let mut values = cookies(request.parts).filter(|(found, _)| *found == name.as_bytes());
                let first = values.next().map(|(_, value)| value);
                // A browser repeats a cookie that was set for several paths or domains, which is harmless if it is equal.
                if values.any(|(_, value)| Some(value) != first) {
                    return Err(Repeated);
                }
                first.map(Cow::Borrowed)
            }
            CredentialSource::Query(name) => {
                let query = request.routed.canonical.query.as_deref().unwrap_or_default();
                single(form_urlencoded::parse(query.as_bytes()).filter(|(found, _)| found == name))?
                    .map(|(_, value)| Cow::Owned(value.into_owned().into_bytes()))
            }
        };
        if found.as_ref().is_some_and(|found| !found.is_empty()) {
            return Ok(found);
        }
    }
    Ok(None)
}

fn single<T>(mut values: impl Iterator<Item = T>) -> Result<Option<T>, Repeated> {
    let first = values.next();
    if first.is_some() && values.next().is_some() { Err(Repeated) } else { Ok(first) }
}

fn without_prefix<'v>(value: &'v [u8], prefix: &str) -> Option<&'v [u8]> {
    let (start, rest) = value.split_at_checked(prefix.len())?;
    start.eq_ignore_ascii_case(prefix.as_bytes()).then(|| rest.trim_ascii())
}

/// Keeps what the sources contain from the backend. Later access filters still see it.
pub(crate) fn remove(sources: &[CredentialSource], request: &mut FilteredRequest<'_>) {
    for source in sources {
        match source {
            CredentialSource::Header { name, prefix } => {
                let mut values = request.parts.headers.get_all(name).iter();
                if values.any(|value| without_prefix(value.as_bytes(), prefix).is_some()) {
                    request.consume_header(name.clone());
                }
            }
            CredentialSource::Cookie(name) => remove_cookies(request.parts, |found| found == name.as_bytes()),
            CredentialSource::Query(name) => request.remove_query_parameter(name),
        }
    }
}

/// The names and values of the cookies that the client sent.
pub(crate) fn cookies(parts: &request::Parts) -> impl Iterator<Item = (&[u8], &[u8])> {
    let removed = parts.extensions.get::<RemovedCookies>().map(|removed| removed.0.as_slice());
    let lines = parts.headers.get_all(header::COOKIE).into_iter().map(HeaderValue::as_bytes).chain(removed);
    lines.flat_map(|line| line.split(|byte| *byte == b';')).filter_map(name_and_value)
}

/// The value of the first cookie with this name.
pub(crate) fn cookie<'p>(parts: &'p request::Parts, name: &str) -> Option<&'p [u8]> {
    cookies(parts).find(|(found, _)| *found == name.as_bytes()).map(|(_, value)| value)
}

fn name_and_value(pair: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut halves = pair.splitn(2, |byte| *byte == b'=');
    Some((halves.next()?.trim_ascii(), halves.next()?.trim_ascii()))
}

/// Removes the cookies with these names from the `Cookie` header.
pub(crate) fn remove_cookies(parts: &mut request::Parts, is_removed: impl Fn(&[u8]) -> bool) {
    let lines = parts.headers.get_all(header::COOKIE).into_iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).map(<[u8]>::trim_ascii);
    let (removed, kept): (Vec<&[u8]>, Vec<&[u8]>) =
        pairs.partition(|pair| name_and_value(pair).is_some_and(|(name, _)| is_removed(name)));
    if removed.is_empty() {
        return;
    }
    let (removed, kept) = (removed.join(&b';'), kept.join(&b"; "[..]));
    let all_removed = &mut parts.extensions.get_or_insert_default::<RemovedCookies>().0;
    all_removed.push(b';');
    all_removed.extend(removed);
    match HeaderValue::try_from(kept) {
        Ok(kept) if !kept.is_empty() => parts.headers.insert(header::COOKIE, kept),
        _ => parts.headers.remove(header::COOKIE),
    };
}

/// Removes a header that only the filter may set, in every spelling that a backend could take for it.
pub(crate) fn remove_forged(name: &HeaderName, request: &mut FilteredRequest<'_>) {
    let headers = &mut request.parts.headers;
    let forged: Vec<HeaderName> = headers.keys().filter(|found| is_read_alike(name, found)).cloned().collect();
    forged.iter().for_each(|name| drop(headers.remove(name)));
    // After another filter has identified the client, the header may be that filter's.
    if !forged.is_empty() && request.identity.claims.is_none() && request.identity.api_client.is_none() {
        request.routed.local.context().policies.authentication.count(Event::ForgedHeader);
    }
}

/// CGI and PHP read `X-User`, `X_User` and `X.User` as the same variable.
fn is_read_alike(one: &HeaderName, other: &HeaderName) -> bool {
    let (one, other) = (one.as_str(), other.as_str());
    let read = |byte: u8| if byte.is_ascii_alphanumeric() { byte } else { b'-' };
    one.len() == other.len() && one.bytes().map(read).eq(other.bytes().map(read))
}
