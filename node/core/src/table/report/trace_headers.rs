//! Applies the header changes of a traced request, to headers whose values are unknown.
//!
//! Before its first change, a header gets a placeholder for what the client or the backend has sent. The result
//! therefore tells setting a header from adding to it, whichever kind of filter does so.

use std::borrow::Cow;

use http::header::{HOST, STRICT_TRANSPORT_SECURITY};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::admission::rule_reply;
use crate::evaluate::Plan;
use crate::filter::{modify_headers, modify_request_headers};
use crate::header_value;
use crate::local_reply::LocalReply;
use crate::snapshot::rules::HeaderAction;
use crate::snapshot::{Filter, HeaderModifier, ResponseDefaults};
use crate::template::{RequestVariables, Template, Variable, Variables};

const FROM_CLIENT: &str = "$http_";
const FROM_BACKEND: &str = "$upstream_http_";

/// Header names with their new values, sorted by name.
type Changes = Vec<(String, Vec<String>)>;

/// The headers of one message.
#[derive(Clone)]
struct Message {
    headers: HeaderMap,
    /// The start of its placeholders.
    origin: &'static str,
    /// The headers that may have changed.
    touched: Vec<HeaderName>,
}

impl Message {
    fn new(origin: &'static str) -> Self {
        Message { headers: HeaderMap::new(), origin, touched: Vec::new() }
    }

    fn touch(&mut self, name: &str) {
        let Ok(name) = HeaderName::try_from(name) else { return };
        if !self.touched.contains(&name) {
            let placeholder = header_value::from_text(placeholder(self.origin, name.as_str()));
            self.headers.extend(placeholder.map(|value| (name.clone(), value)));
            self.touched.push(name);
        }
    }

    fn set(&mut self, name: &HeaderName, value: Option<HeaderValue>) {
        self.touch(name.as_str());
        match value {
            Some(value) => self.headers.insert(name, value),
            None => self.headers.remove(name),
        };
    }

    fn modify(&mut self, modifier: &HeaderModifier) {
        let names = modifier.set.iter().chain(&modifier.add).map(|(name, _)| name).chain(&modifier.remove);
        names.for_each(|name| self.touch(name));
        let mut marked = modifier.clone();
        marked.set.iter_mut().chain(&mut marked.add).for_each(|(_, value)| *value = as_text(value));
        match self.origin {
            FROM_CLIENT => modify_request_headers(&marked, &mut self.headers),
            _ => modify_headers(&marked, &mut self.headers),
        }
    }

    fn changes(&self) -> Changes {
        let mut changes = listed(&self.headers, self.touched.iter());
        changes.retain(|(name, values)| *values != [placeholder(self.origin, name)]);
        changes
    }
}

/// Keeps a fixed value from looking like a placeholder.
fn as_text(value: &str) -> String {
    value.replace('$', "${literal_dollar}")
}

fn placeholder(origin: &str, name: &str) -> String {
    format!("{origin}{}", name.replace('-', "_"))
}

/// The values of all headers that are present or among `names`.
fn listed<'h>(headers: &'h HeaderMap, names: impl Iterator<Item = &'h HeaderName>) -> Changes {
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let with_values = |name: &HeaderName| (name.to_string(), headers.get_all(name).iter().map(text).collect());
    let mut all: Changes = names.chain(headers.keys()).map(with_values).collect();
    all.sort();
    all.dedup();
    all
}

/// The variables of a request, with their own names in place of the values that it does not determine.
struct Symbolic<'a> {
    request: RequestVariables<'a>,
    changed: &'a Message,
}

impl Variables for Symbolic<'_> {
    fn value(&self, variable: &Variable) -> Cow<'_, [u8]> {
        let known = self.request.value(variable);
        let name = match variable {
            Variable::Client => "$remote_addr".to_owned(),
            // Another client may send a port.
            Variable::Authority => placeholder(FROM_CLIENT, HOST.as_str()),
            Variable::Header(name) if self.changed.touched.iter().any(|touched| touched == name.as_str()) => {
                return self.changed.headers.get(name).map(HeaderValue::as_bytes).unwrap_or_default().into();
            }
            Variable::Header(name) => placeholder(FROM_CLIENT, name),
            _ if !known.is_empty() => return known,
            Variable::ResponseHeader(name) => placeholder(FROM_BACKEND, name),
            Variable::Cookie(name) => format!("$cookie_{name}"),
            Variable::Argument(name) => format!("$arg_{name}"),
            Variable::Custom(name) => format!("${name}"),
            _ => return known,
        };
        Cow::Owned(name.into_bytes())
    }
}

/// The changes so far to a request and to its response.
#[derive(Clone)]
pub(super) struct HeaderTrace<'a> {
    variables: RequestVariables<'a>,
    rules: Option<&'a Plan<'a>>,
    has_tls: bool,
    request: Message,
    response: Message,
    /// The headers that a local reply gets unless it has them.
    reply_defaults: HeaderMap,
}

impl<'a> HeaderTrace<'a> {
    pub(super) fn new(variables: RequestVariables<'a>, rules: Option<&'a Plan<'a>>, has_tls: bool) -> Self {
        HeaderTrace {
            variables: RequestVariables { set: rules.map_or(&[], |rules| &rules.variables), ..variables },
            rules,
            has_tls,
            request: Message::new(FROM_CLIENT),
            response: Message::new(FROM_BACKEND),
            reply_defaults: HeaderMap::new(),
        }
    }

    fn symbolic(&self) -> Symbolic<'_> {
        Symbolic { request: self.variables, changed: &self.request }
    }

    fn expand(&self, template: &Template) -> Option<HeaderValue> {
        let value = match template.as_literal() {
            Some(text) => header_value::from_text(as_text(text)),
            None => template.header_value(&self.symbolic()),
        };
        value.filter(|value| !value.is_empty())
    }

    pub(super) fn set_host(&mut self, host: HeaderValue) {
        self.request.set(&HOST, Some(host));
    }

    pub(super) fn apply(&mut self, filter: &Filter) -> Result<(), LocalReply> {
        match filter {
            Filter::RequestHeaders(modifier) => self.request.modify(modifier),
            Filter::ResponseHeaders(modifier) => self.response.modify(modifier),
            Filter::ResponseDefaults(defaults) => self.response_defaults(defaults),
            Filter::RequestDefaults(headers) => {
                let values: Vec<_> = headers.iter().map(|(name, template)| (name, self.expand(template))).collect();
                values.into_iter().for_each(|(name, value)| self.request.set(name, value));
            }
            Filter::Rules(_) => self.request_rules(HeaderAction::SetRequest)?,
            _ => {}
        }
        Ok(())
    }

    pub(super) fn response_defaults(&mut self, defaults: &ResponseDefaults) {
        defaults.hide.iter().for_each(|name| self.response.set(name, None));
        let hsts = defaults.hsts.clone().filter(|_| self.has_tls).map(|value| (STRICT_TRANSPORT_SECURITY, Some(value)));
        let set = defaults.set.iter().map(|(name, template)| (name.clone(), self.expand(template)));
        for (name, value) in Vec::from_iter(hsts.into_iter().chain(set)) {
            self.response.set(&name, value.clone());
            match value {
                Some(value) => self.reply_defaults.insert(name, value),
                None => self.reply_defaults.remove(name),
            };
        }
    }

    /// The changes that request rules make once a backend is chosen.
    pub(super) fn rules_for_backend(&mut self) -> Result<(), LocalReply> {
        let hidden = self.rules.iter().flat_map(|rules| rules.rules(HeaderAction::HideResponse));
        for name in hidden.filter_map(|rule| HeaderName::try_from(&rule.name).ok()) {
            self.response.set(&name, None);
        }
        self.request_rules(HeaderAction::SetUpstream)
    }

    fn request_rules(&mut self, action: HeaderAction) -> Result<(), LocalReply> {
        let Some(rules) = self.rules else { return Ok(()) };
        let changes = rules.expand(action, &self.symbolic());
        changes.iter().for_each(|(rule, _)| self.request.touch(&rule.name));
        Plan::change_request(changes, &mut self.request.headers).map_err(|reply| rule_reply(&reply))
    }

    fn response_rules(&self, status: u16, headers: &mut HeaderMap) {
        if let Some(rules) = self.rules {
            rules.change_response((status, headers), &self.symbolic(), |seconds| format!("in {seconds}s"));
        }
    }

    pub(super) fn of_request(&self) -> Changes {
        let mut changes = self.request.changes();
        let sent = self.variables.canonical.authority();
        changes.retain(|(name, values)| name != HOST.as_str() || *values != [&*sent]);
        changes
    }

    pub(super) fn of_response(&self) -> Changes {
        let mut response = self.response.clone();
        for action in [HeaderAction::SetResponse, HeaderAction::AddResponse] {
            self.rules.iter().flat_map(|rules| rules.rules(action)).for_each(|rule| response.touch(&rule.name));
        }
        self.response_rules(200, &mut response.headers);
        response.changes()
    }

    pub(super) fn of_reply(&self, status: u16, own: HeaderMap) -> Changes {
        let mut headers = self.reply_defaults.clone();
        headers.extend(own);
        self.response_rules(status, &mut headers);
        listed(&headers, std::iter::empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_added_cookie_is_shown_in_the_line_of_the_clients_cookies() {
        let mut request = Message::new(FROM_CLIENT);
        request.modify(&HeaderModifier { add: vec![("Cookie".into(), "c=3".into())], ..HeaderModifier::default() });
        assert_eq!(request.changes(), [("cookie".to_owned(), vec!["$http_cookie; c=3".to_owned()])]);
    }
}
