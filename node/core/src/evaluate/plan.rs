//! What request rules have decided for a request, and the header changes that follow from it.

use std::net::IpAddr;

use http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, EXPIRES, HOST, LAST_MODIFIED};
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::reply::RuleReply;
use crate::filter::modifiable;
use crate::snapshot::rules::{Condition, Expires, HeaderAction, HeaderRule, SUCCESSES, Statement};
use crate::template::{Template, Variable, Variables};

/// The result of evaluating request rules.
#[derive(Debug, Default)]
pub struct Plan<'t> {
    /// The reply that ends the request before any other filter.
    pub reply: Option<RuleReply>,
    /// The client's address is denied, which takes effect with the access filters.
    pub is_denied: bool,
    /// The new path, normalized.
    pub path: Option<String>,
    /// The new query; empty is none.
    pub query: Option<String>,
    /// The variables that were set.
    pub variables: Vec<(Variable, Vec<u8>)>,
    /// Neither a location nor a route rule has the path.
    pub(crate) is_unmatched: bool,
    /// The conditions that were tested, with their results.
    pub(crate) conditions: Vec<(&'t Condition, bool)>,
    /// `variables` as they are with the request's credentials, if those were hidden.
    pub(crate) unredacted: Option<Vec<(Variable, Vec<u8>)>>,
    /// The blocks around the request, from the host's inwards.
    pub(super) blocks: Vec<&'t [Statement]>,
    /// The last `if` whose condition held. As in nginx, the settings of earlier ones are lost.
    pub(super) branch: Option<&'t [Statement]>,
}

/// Header rules with their values; `None` is an empty value.
type Expanded<'t> = Vec<(&'t HeaderRule, Option<HeaderValue>)>;

impl<'t> Plan<'t> {
    /// A plan that has only a reply.
    pub(crate) fn replying(reply: RuleReply) -> Self {
        Plan { reply: Some(reply), ..Plan::default() }
    }

    pub(crate) fn levels(&self) -> impl DoubleEndedIterator<Item = &'t [Statement]> {
        self.blocks.iter().copied().chain(self.branch)
    }

    /// The value of a setting in the innermost block that has it.
    pub(super) fn setting<T>(&self, pick: impl Fn(&'t Statement) -> Option<T>) -> Option<T> {
        self.levels().rev().find_map(|block| block.iter().find_map(&pick))
    }

    pub(crate) fn access(&self) -> &'t [Statement] {
        let has_any = |block: &&[Statement]| block.iter().any(|it| matches!(it, Statement::Access(..)));
        self.levels().rfind(has_any).unwrap_or_default()
    }

    pub(super) fn admits(&self, client: IpAddr) -> bool {
        let decision = self.access().iter().find_map(|statement| match statement {
            Statement::Access(allows, range) if range.is_none_or(|range| range.contains(client)) => Some(*allows),
            _ => None,
        });
        decision.unwrap_or(true)
    }

    /// Whether another client's address could get another result.
    pub(crate) fn depends_on_client(&self) -> bool {
        self.access().iter().any(|statement| matches!(statement, Statement::Access(_, Some(_))))
    }

    /// Takes the variables as they are with the request's credentials, if those were hidden. Only access filters may
    /// see them.
    pub fn take_unredacted(&mut self) -> Option<Vec<(Variable, Vec<u8>)>> {
        self.unredacted.take()
    }

    /// Whether the reply has a text of its own, which no error page replaces.
    pub fn has_own_text(&self) -> bool {
        self.reply.as_ref().and_then(|reply| reply.body.as_ref()).is_some_and(|(_, text)| !text.is_empty())
    }

    /// The header rules of one kind that apply, in order.
    pub fn rules(&self, action: HeaderAction) -> Vec<&'t HeaderRule> {
        let of = |block: &'t [Statement]| {
            block.iter().filter_map(move |statement| match statement {
                Statement::Header(rule) if rule.action == action => Some(rule),
                _ => None,
            })
        };
        match action {
            HeaderAction::SetResponse | HeaderAction::SetRequest => self.levels().flat_map(of).collect(),
            HeaderAction::SetUpstream => self.levels().skip(1).flat_map(of).collect(),
            HeaderAction::AddResponse | HeaderAction::HideResponse => {
                self.levels().rfind(|block| of(block).next().is_some()).into_iter().flat_map(of).collect()
            }
        }
    }

    /// The variables that the changes of the response read.
    pub fn response_variables(&self) -> impl Iterator<Item = &'t Variable> + use<'t> {
        let rules = self.rules(HeaderAction::SetResponse).into_iter().chain(self.rules(HeaderAction::AddResponse));
        let in_body = self.replacements().flat_map(|(text, new)| text.iter().chain(new));
        rules.map(|rule| &rule.value).chain(in_body).flat_map(Template::variables)
    }

    /// Expands the header rules of one kind. A value that is too long counts as empty.
    pub fn expand(&self, action: HeaderAction, variables: &dyn Variables) -> Expanded<'t> {
        let mut left = super::MAX_WORK;
        let expand = |rule: &'t HeaderRule| {
            let value = (left > 0).then(|| rule.value.header_value(variables)).flatten();
            left = left.saturating_sub(value.as_ref().map_or(0, HeaderValue::len));
            (rule, value.filter(|value| !value.is_empty()))
        };
        self.rules(action).into_iter().map(expand).collect()
    }

    /// Applies expanded rules to a request.
    ///
    /// # Errors
    /// The new `Host` is not a host.
    pub fn change_request(changes: Expanded<'_>, headers: &mut HeaderMap) -> Result<(), RuleReply> {
        let mut seen: Vec<&str> = Vec::new();
        for (rule, value) in changes {
            if rule.name == HOST.as_str() {
                let is_host =
                    |it: &HeaderValue| Authority::try_from(it.as_bytes()).is_ok() && !it.as_bytes().contains(&b'@');
                headers.insert(HOST, value.filter(is_host).ok_or(RuleReply::ESCAPES)?);
            } else if rule.action == HeaderAction::SetUpstream && seen.contains(&rule.name.as_str()) {
                append(headers, rule, value);
            } else if has_type(rule, headers) {
                seen.push(&rule.name);
                replace(headers, rule, value);
            }
        }
        Ok(())
    }

    /// Changes the headers of the response to the client. `date` formats the time so many seconds from now.
    pub fn change_response(
        &self,
        (status, headers): (u16, &mut HeaderMap),
        variables: &dyn Variables,
        date: impl FnOnce(i32) -> String,
    ) {
        let has_status = |rule: &HeaderRule| rule.statuses.is_empty() || rule.statuses.contains(&status);
        for (rule, value) in self.expand(HeaderAction::SetResponse, variables) {
            if has_status(rule) && has_type(rule, headers) {
                replace(headers, rule, value);
            }
        }
        let expires = self.setting(|statement| match statement {
            Statement::Expires(expires) => Some(*expires),
            _ => None,
        });
        let caching = match expires.filter(|_| SUCCESSES.contains(&status)) {
            None | Some(Expires::Off) => None,
            Some(Expires::Epoch) => Some(("Thu, 01 Jan 1970 00:00:01 GMT".to_owned(), "no-cache".to_owned())),
            Some(Expires::Max) => Some(("Thu, 31 Dec 2037 23:55:55 GMT".to_owned(), "max-age=315360000".to_owned())),
            Some(Expires::After(seconds @ ..0)) => Some((date(seconds), "no-cache".to_owned())),
            Some(Expires::After(seconds)) => Some((date(seconds), format!("max-age={seconds}"))),
        };
        for (name, value) in caching.into_iter().flat_map(|(date, age)| [(EXPIRES, date), (CACHE_CONTROL, age)]) {
            if let Ok(value) = HeaderValue::try_from(value) {
                headers.insert(name, value);
            }
        }
        for (rule, value) in self.expand(HeaderAction::AddResponse, variables) {
            let is = |name: HeaderName| name == rule.name.as_str();
            match has_status(rule) {
                true if is(ETAG) || is(LAST_MODIFIED) || is(CONTENT_TYPE) && value.is_some() => {
                    replace(headers, rule, value);
                }
                true => append(headers, rule, value),
                false => {}
            }
        }
    }
}

fn has_type(rule: &HeaderRule, headers: &HeaderMap) -> bool {
    let value = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let media_type = value.split(';').next().unwrap_or_default().trim();
    rule.types.is_empty() || rule.types.iter().any(|wanted| wanted.eq_ignore_ascii_case(media_type))
}

fn append(headers: &mut HeaderMap, rule: &HeaderRule, value: Option<HeaderValue>) {
    if let Some((name, value)) = modifiable(&rule.name).zip(value) {
        headers.append(name, value);
    }
}

fn replace(headers: &mut HeaderMap, rule: &HeaderRule, value: Option<HeaderValue>) {
    let names: Vec<HeaderName> = match rule.name.strip_suffix('*') {
        Some(start) => {
            headers.keys().map(HeaderName::as_str).filter(|it| it.starts_with(start)).filter_map(modifiable).collect()
        }
        None => modifiable(&rule.name).into_iter().collect(),
    };
    for name in names {
        headers.remove(name);
    }
    append(headers, rule, value);
}
