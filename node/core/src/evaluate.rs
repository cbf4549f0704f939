//! Evaluates [request rules](crate::snapshot::rules) for a request, in the order of nginx: the host's statements, the
//! choice of a location, and then that location's statements. A changed path starts the choice again.

mod locate;
mod plan;
mod reply;
mod substitute;
mod uri;

use std::borrow::Cow;

use crate::filter::MatchedPath;
use crate::sanitize::Canonical;
use crate::sanitize::path::{assembled, escaped};
use crate::sanitize::percent::escape;
use crate::snapshot::rules::{AfterRewrite, Condition, Pattern, Replacement, Statement, Test};
use crate::snapshot::{Kind, PathMatch};
use crate::template::{RequestVariables, Template, Variable, Variables};

#[doc(hidden)]
pub use crate::compat::evaluate::*;
pub use plan::Plan;
pub use reply::RuleReply;
pub use substitute::Substituter;

/// How often a request may be routed again.
const MAX_REROUTES: usize = 10;

/// The bytes that the rules of one request may expand and search.
const MAX_WORK: usize = 8 * 1024 * 1024;

/// The route rule that a path matches.
#[derive(Clone, Copy, Debug)]
pub struct Site<'t> {
    /// The statements of its path.
    pub statements: &'t [Statement],
    /// Its path; `None` if no rule matches.
    pub path: Option<&'t PathMatch>,
    /// How the path matches.
    pub matched: MatchedPath<'t>,
}

impl Site<'_> {
    /// No rule matches.
    pub const NONE: Self = Site { statements: &[], path: None, matched: MatchedPath::Exact };
}

/// The result of a step. A reply ends the evaluation.
type Step<T> = Result<T, RuleReply>;

/// Runs the statements of a host and of the `site` that the request matched. `route` finds the site of a changed path.
pub fn run<'t>(
    host: &'t [Statement],
    site: Site<'t>,
    request: RequestVariables<'_>,
    route: &mut dyn FnMut(&str) -> Result<Site<'t>, RuleReply>,
) -> Plan<'t> {
    replay(host, site, request, route, &[])
}

/// Like [`run`], but conditions have the results that they had in an `earlier` run.
pub(crate) fn replay<'t>(
    host: &'t [Statement],
    site: Site<'t>,
    request: RequestVariables<'_>,
    route: &mut dyn FnMut(&str) -> Result<Site<'t>, RuleReply>,
    earlier: &[(&Condition, bool)],
) -> Plan<'t> {
    let uri = uri::decode(&request.canonical.path);
    let mut state = Evaluation { request, site, uri, plan: Plan::default(), is_moved: false, work: 0, earlier };
    state.plan.blocks.push(host);
    state.set(Variable::Path, uri::encode(&state.uri).into_bytes());
    state.plan.reply = state.all(host, route).err();
    state.plan
}

/// The path that the statements of an authentication subrequest see.
const SUBREQUEST_PATH: &str = "/_external-auth";

/// Runs the statements of an authentication subrequest. As in nginx, it has a path of its own and no query, so only
/// `$request_uri` shows those of the client.
/// Conditions have the results that they had in an `earlier` run.
pub fn replay_subrequest<'t>(
    statements: &'t [Statement],
    request: RequestVariables<'_>,
    earlier: &Plan<'_>,
) -> Plan<'t> {
    let earlier = &earlier.conditions;
    let canonical = Canonical { path: SUBREQUEST_PATH.to_owned(), query: None, ..request.canonical.clone() };
    let is_shared = |(variable, _): &&(Variable, Vec<u8>)| matches!(variable, Variable::Custom(_));
    let plan = Plan { variables: request.set.iter().filter(is_shared).cloned().collect(), ..Plan::default() };
    let (request, uri) = (RequestVariables { canonical: &canonical, ..request }, SUBREQUEST_PATH.to_owned());
    let mut state = Evaluation { request, site: Site::NONE, uri, plan, is_moved: false, work: 0, earlier };
    state.plan.reply = state.block(statements).err();
    state.plan
}

/// The state while the rules of one request run.
struct Evaluation<'t, 'r> {
    request: RequestVariables<'r>,
    site: Site<'t>,
    /// The current path, decoded.
    uri: String,
    plan: Plan<'t>,
    /// The path has changed since the location was chosen.
    is_moved: bool,
    work: usize,
    /// The results of the conditions in an earlier run.
    earlier: &'r [(&'r Condition, bool)],
}

/// Whether the remaining statements run.
#[derive(PartialEq)]
enum Flow {
    Next,
    Route,
    Break,
}

impl<'t> Evaluation<'t, '_> {
    fn all(&mut self, host: &'t [Statement], route: &mut dyn FnMut(&str) -> Step<Site<'t>>) -> Step<()> {
        self.block(host)?;
        for _ in 0..=MAX_REROUTES {
            self.plan.blocks.truncate(1);
            self.plan.branch = None;
            if std::mem::take(&mut self.is_moved) {
                self.site = route(self.path())?;
            }
            let found = self.locate(host, true)?;
            self.plan.blocks.extend(&found.blocks);
            let flow = self.block(found.blocks.last().copied().unwrap_or_default())?;
            if self.is_moved && flow != Flow::Break {
                continue;
            }
            self.plan.is_denied = !self.plan.admits(self.request.client);
            self.plan.is_unmatched = found.blocks.is_empty() && !self.plan.is_denied;
            // nginx would look for a file in any other location.
            return match (found.is_site && found.blocks.len() == 1, self.plan.is_denied) {
                (true, _) => Ok(()),
                (false, true) => Err(RuleReply::DENIED),
                (false, false) => Err(RuleReply::NO_ROUTE),
            };
        }
        Err(RuleReply::TOO_COSTLY)
    }

    fn block(&mut self, block: &'t [Statement]) -> Step<Flow> {
        let method = self.request.method.as_str();
        if block.iter().any(|it| matches!(it, Statement::Methods(names) if !names.iter().any(|name| name == method))) {
            return Err(RuleReply::new(403, "rule_reply"));
        }
        for statement in block {
            let flow = match statement {
                Statement::Set(name, value) => {
                    let value = self.expand(value)?;
                    match Variable::named(name) {
                        Variable::Query => self.set_query(&value),
                        variable => self.set(variable, value),
                    }
                    Flow::Next
                }
                Statement::Respond(status, lines) => return Err(self.respond(*status, lines)?),
                Statement::Redirect(status, target) => {
                    return Err(self.redirect(*status, self.location(target)?));
                }
                Statement::Rewrite(pattern, to) => self.rewrite(pattern.as_ref(), to)?,
                Statement::Break => Flow::Break,
                Statement::If(condition, inner) => match self.decide(condition)? {
                    true => {
                        self.plan.branch = Some(inner);
                        self.block(inner)?
                    }
                    false => Flow::Next,
                },
                Statement::Location(..) | Statement::Access(..) | Statement::Methods(_) | Statement::Header(_) => {
                    Flow::Next
                }
                Statement::Expires(_) | Statement::DefaultType(_) | Statement::AbsoluteRedirects(_) => Flow::Next,
                Statement::HeadSize(_) | Statement::Substitute(_) => Flow::Next,
            };
            if flow != Flow::Next {
                return Ok(flow);
            }
        }
        Ok(Flow::Next)
    }

    fn decide(&mut self, condition: &'t Condition) -> Step<bool> {
        // Also in a replay, because a regex sets its groups.
        let own = self.holds(condition)?;
        let earlier = self.earlier.get(self.plan.conditions.len()).filter(|(it, _)| std::ptr::eq(*it, condition));
        let result = earlier.map_or(own, |(_, result)| *result);
        self.plan.conditions.push((condition, result));
        Ok(result)
    }

    fn holds(&mut self, Condition { subject, test, is_negated }: &Condition) -> Step<bool> {
        let is_path = subject.variables().eq([&Variable::Path]);
        let value = if is_path { self.uri.clone().into_bytes() } else { self.expand(subject)? };
        let passes = match test {
            Test::IsSet => !matches!(value.as_slice(), b"" | b"0"),
            Test::Equals(other) => value == self.expand(other)?,
            Test::Matches(pattern) => self.search(pattern, &String::from_utf8_lossy(&value), is_path)?,
        };
        Ok(passes != *is_negated)
    }

    fn rewrite(&mut self, pattern: Option<&Pattern>, to: &Replacement) -> Step<Flow> {
        let matches = match pattern {
            Some(pattern) => self.search(pattern, &self.uri.clone(), true)?,
            None => self.match_site(),
        };
        if !matches {
            return Ok(Flow::Next);
        }
        let query = self.new_query(to)?;
        let flow = match to.then {
            AfterRewrite::Continue => Flow::Next,
            AfterRewrite::Route => Flow::Route,
            AfterRewrite::Break => Flow::Break,
            AfterRewrite::Redirect(status) => {
                let mut location = self.location(&to.path)?;
                if !query.is_empty() {
                    location = format!("{location}?{}", escaped(&query, |_| false));
                }
                return Err(self.redirect(status, location));
            }
        };
        let path = assembled(&escaped(&self.expand(&to.path)?, |_| false)).ok_or(RuleReply::ESCAPES)?;
        self.uri = uri::decode(&path);
        self.set(Variable::Path, path.clone().into_bytes());
        (self.plan.path, self.is_moved) = (Some(path), true);
        if to.query.is_some() || !to.keeps_query {
            self.set_query(&query);
        }
        Ok(flow)
    }

    fn new_query(&mut self, to: &Replacement) -> Step<Vec<u8>> {
        // A part of the path must not become a separator in the query. For nginx, that holds only if the path has escapes.
        let escapes = self.request.route.kind != Kind::Ingress || self.request.canonical.path.contains(['%', '+']);
        let variables = InQuery(self.variables(), escapes);
        let own = to.query.as_ref().map_or(Some(Vec::new()), |query| query.expand(&variables));
        let mut query = own.ok_or(RuleReply::TOO_COSTLY)?;
        let old = variables.value(&Variable::Query);
        if to.keeps_query && !old.is_empty() {
            query.extend(to.query.is_some().then_some(b'&'));
            query.extend_from_slice(&old);
        }
        self.spend(query.len())?;
        Ok(query)
    }

    /// Matches a regex and sets its groups. Those of a path are escaped again.
    fn search(&mut self, pattern: &Pattern, text: &str, is_path: bool) -> Step<bool> {
        self.spend(text.len())?;
        let regex = pattern.regex().ok_or(RuleReply::BROKEN)?;
        self.plan.variables.retain(|(variable, _)| !matches!(variable, Variable::Group(_)));
        // In PCRE, `$` also matches before a final line break.
        let Some(text) = [text].into_iter().chain(text.strip_suffix('\n')).find(|text| regex.is_match(text)) else {
            return Ok(false);
        };
        let groups = regex.groups(text);
        let numbered = (1..=9).filter_map(|number| Some((Variable::Group(number), groups.get(number.into())?)));
        let named = groups.named().map(|(name, value)| (Variable::Custom(name.to_ascii_lowercase()), value));
        for (variable, value) in numbered.chain(named) {
            self.spend(value.len())?;
            self.set(variable, if is_path { uri::encode(value) } else { value.to_owned() }.into_bytes());
        }
        Ok(true)
    }

    /// Matches the path of the site and sets its groups.
    fn match_site(&mut self) -> bool {
        self.plan.variables.retain(|(variable, _)| !matches!(variable, Variable::Group(_)));
        let MatchedPath::Regex(regex) = self.site.matched else { return true };
        let path = crate::filter::as_matched(regex, self.path()).into_owned();
        let groups = regex.groups(&path);
        let numbered = (1..=9).filter_map(|number| Some((Variable::Group(number), groups.get(number.into())?.into())));
        self.plan.variables.extend(numbered);
        groups.get(0).is_some()
    }

    /// The current path, normalized.
    fn path(&self) -> &str {
        self.plan.path.as_deref().unwrap_or(&self.request.canonical.path)
    }

    fn variables(&self) -> RequestVariables<'_> {
        RequestVariables { set: &self.plan.variables, ..self.request }
    }

    fn expand(&mut self, template: &Template) -> Step<Vec<u8>> {
        let value = template.expand(&InStatement(self.variables(), template)).ok_or(RuleReply::TOO_COSTLY)?;
        self.spend(value.len())?;
        Ok(value)
    }

    fn spend(&mut self, bytes: usize) -> Step<()> {
        self.work += bytes;
        if self.work > MAX_WORK { Err(RuleReply::TOO_COSTLY) } else { Ok(()) }
    }

    fn set(&mut self, variable: Variable, value: Vec<u8>) {
        self.plan.variables.retain(|(known, _)| *known != variable);
        self.plan.variables.push((variable, value));
    }

    fn set_query(&mut self, query: &[u8]) {
        let query = escaped(query, |byte| byte == b'#');
        self.set(Variable::QueryMark, if query.is_empty() { Vec::new() } else { b"?".into() });
        self.set(Variable::Query, query.clone().into_bytes());
        self.plan.query = Some(query);
    }
}

/// Variables for a template of `if` or `set`. These run after the gateway has added its client to `X-Forwarded-For`, but
/// in nginx `$http_x_forwarded_for` is the value that arrived.
struct InStatement<'a>(RequestVariables<'a>, &'a Template);

impl Variables for InStatement<'_> {
    fn value(&self, variable: &Variable) -> Cow<'_, [u8]> {
        let value = self.0.value(variable);
        let is_chain = matches!(variable, Variable::Header(name) if name == "x-forwarded-for");
        if !is_chain || !self.1.reads_received_chain() {
            return value;
        }
        // A single entry stays. The header of an untrusted proxy is removed, so it is unknown whether one arrived.
        let end = value.iter().rposition(|byte| *byte == b',').unwrap_or(value.len());
        Cow::Owned(value[..end].to_vec())
    }
}

/// Variables for a query. If the flag is set, separators in groups are escaped.
struct InQuery<'a>(RequestVariables<'a>, bool);

impl Variables for InQuery<'_> {
    fn value(&self, variable: &Variable) -> Cow<'_, [u8]> {
        match (variable, self.0.value(variable)) {
            (Variable::Group(_), value) if self.1 => escape(&value, |byte| b"&+;".contains(&byte)).into_owned().into(),
            (_, value) => value,
        }
    }
}
