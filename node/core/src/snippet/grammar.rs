//! The closed grammar of snippets: turns directives into statements, or says why it cannot.

use super::settings::{Omission, head_size, omission};
use super::syntax::{Directive, parse};
use super::variables::Variables;
use super::{Problem, Scope, Snippet, headers, shown, substitutions};
use crate::route_regex::{self, RegexContext};
use crate::snapshot::rules::{AfterRewrite, Condition, LocationMatch, Pattern, Replacement, Statement, Test};
use crate::template::Variable;

const MALFORMED: &str = "has invalid or unsupported arguments";

/// The maximum number of regexes in a snippet. Compiling one takes much longer than anything else.
const MAX_REGEXES: usize = 250;

/// Reads a snippet. `variables` must include its own.
pub fn read(text: &str, scope: Scope, variables: &Variables) -> Snippet {
    match parse(text) {
        Ok(directives) => read_directives(&directives, scope, variables),
        Err(error) => {
            let problem = Problem { line: error.line, message: error.message, closes: true };
            Snippet { statements: Vec::new(), problems: vec![problem] }
        }
    }
}

/// Like [`read`], for directives that are already parsed.
pub fn read_directives(directives: &[Directive], scope: Scope, variables: &Variables) -> Snippet {
    let mut reader = Reader { variables, warnings: Vec::new(), regexes: 0 };
    match reader.block(directives, Place { scope, in_if: false, is_nested: false }) {
        Ok(statements) => Snippet { statements, problems: reader.warnings },
        Err(problem) => Snippet { statements: Vec::new(), problems: vec![problem] },
    }
}

/// Reads the target of a rewrite. A URL makes it a redirect, whatever `then` is.
///
/// # Errors
/// As [`Variables::template`].
pub fn replacement(text: &str, then: AfterRewrite, variables: &Variables) -> Result<Replacement, String> {
    let then = match then {
        AfterRewrite::Redirect(_) => then,
        _ if is_url(text) => AfterRewrite::Redirect(302),
        _ => then,
    };
    let (text, keeps_query) = text.strip_suffix('?').map_or((text, true), |text| (text, false));
    let (path, query) = text.split_once('?').map_or((text, None), |(path, query)| (path, Some(query)));
    let query = query.map(|query| variables.template(query)).transpose()?;
    Ok(Replacement { path: variables.template(path)?, query, keeps_query, then })
}

fn is_url(text: &str) -> bool {
    ["http://", "https://", "$scheme"].iter().any(|start| text.starts_with(start))
}

/// Where a directive stands.
#[derive(Clone, Copy)]
struct Place {
    scope: Scope,
    in_if: bool,
    /// It is in a location of the snippet's own, which has no backend.
    is_nested: bool,
}

struct Reader<'a> {
    variables: &'a Variables,
    warnings: Vec<Problem>,
    regexes: usize,
}

/// Why a directive closes its Ingress, with the annotation that replaces it if there is one.
fn unsupported(name: &str, is_nested: bool) -> &'static str {
    match name {
        "auth_request" => "is not supported; put the URL that its location asks into the annotation auth-url",
        "proxy_pass" if is_nested => {
            "is not supported; use the annotation auth-url if auth_request names this location, or else a path of an Ingress"
        }
        _ => "is not supported",
    }
}

fn problem(directive: &Directive, message: &str, closes: bool) -> Problem {
    Problem { line: directive.line, message: format!("{} {message}", shown(&directive.name)), closes }
}

impl Reader<'_> {
    fn block(&mut self, directives: &[Directive], place: Place) -> Result<Vec<Statement>, Problem> {
        let mut statements = Vec::new();
        for directive in directives {
            let args: Vec<&str> = directive.args.iter().map(String::as_str).collect();
            if let Some(inner) = &directive.block {
                statements.extend(self.with_block(directive, &args, inner, place)?);
            } else if let Some(changes) = self.setting(&directive.name, &args, place) {
                self.warnings.extend(changes.warning.map(|warning| problem(directive, &warning, false)));
                statements.extend(changes.statements);
            } else {
                statements.extend(self.simple(directive, &args, place).map_err(|why| problem(directive, &why, true))?);
            }
        }
        Ok(statements)
    }

    /// Reads a directive that restricts nobody. Returns `None` for any other.
    fn setting(&self, name: &str, args: &[&str], place: Place) -> Option<headers::Changes> {
        headers::read(name, args, self.variables)
            .or_else(|| substitutions::read(name, args, place.in_if, self.variables))
            .or_else(|| head_size(name, args, place.scope == Scope::Server && !place.in_if))
    }

    fn with_block(
        &mut self,
        directive: &Directive,
        args: &[&str],
        inner: &[Directive],
        place: Place,
    ) -> Result<Option<Statement>, Problem> {
        let closes = |why: String| problem(directive, &why, true);
        match (directive.name.as_str(), args) {
            ("if" | "location" | "limit_except", _) if place.in_if => Err(closes("is not allowed in `if`".to_owned())),
            ("if", _) => {
                let condition = self.condition(args).map_err(closes)?;
                Ok(Some(Statement::If(condition, self.block(inner, Place { in_if: true, ..place })?)))
            }
            // Only `error_page` and `try_files` lead to a named location, and they have their own findings.
            ("location", [name]) if name.starts_with('@') => Ok(None),
            ("location", _) => {
                let paths = self.location(args).map_err(closes)?;
                let place = Place { scope: Scope::Location, in_if: false, is_nested: true };
                Ok(Some(Statement::Location(paths, self.block(inner, place)?)))
            }
            ("limit_except", _) => limit_except(args, inner).map(Some).map_err(closes),
            _ => Err(closes("is not supported".to_owned())),
        }
    }

    fn simple(&mut self, directive: &Directive, args: &[&str], place: Place) -> Result<Option<Statement>, String> {
        let statement = match (directive.name.as_str(), args) {
            ("return", _) => self.respond(args)?,
            ("rewrite", [regex, target, flag @ ..]) => {
                let then = match flag {
                    [] => AfterRewrite::Continue,
                    ["last"] => AfterRewrite::Route,
                    ["break"] => AfterRewrite::Break,
                    ["redirect"] => AfterRewrite::Redirect(302),
                    ["permanent"] => AfterRewrite::Redirect(301),
                    _ => return Err(MALFORMED.to_owned()),
                };
                Statement::Rewrite(Some(self.pattern(regex, false)?), replacement(target, then, self.variables)?)
            }
            ("break", []) => Statement::Break,
            ("allow" | "deny", _) if place.in_if => return Err("is not allowed in `if`".to_owned()),
            (name @ ("allow" | "deny"), ["all"]) => Statement::Access(name == "allow", None),
            (name @ ("allow" | "deny"), [range]) => {
                let range = range.parse().map_err(|_| format!("needs an address or a range, not {}", shown(range)))?;
                Statement::Access(name == "allow", Some(range))
            }
            ("set" | "auth_request_set", [name, value]) => return self.set(directive, name, value),
            ("default_type", [name]) => Statement::DefaultType((*name).to_owned()),
            ("absolute_redirect", [value @ ("on" | "off")]) => Statement::AbsoluteRedirects(*value == "on"),
            // Such a location has no files either.
            ("try_files", [.., "=404"]) if place.is_nested => return Ok(None),
            ("rewrite" | "break" | "allow" | "deny" | "set" | "auth_request_set", _) => {
                return Err(MALFORMED.to_owned());
            }
            (name, _) => {
                match omission(name, args, place.scope) {
                    Omission::Same => {}
                    Omission::Differs(why) => {
                        self.warnings.push(problem(directive, &format!("is ignored: {why}"), false))
                    }
                    Omission::Unknown => return Err(unsupported(name, place.is_nested).to_owned()),
                }
                return Ok(None);
            }
        };
        Ok(Some(statement))
    }

    fn respond(&self, args: &[&str]) -> Result<Statement, String> {
        let (status, text) = match args {
            [url] if is_url(url) => (Some(302), Some(*url)),
            [status] => (status.parse().ok(), None),
            [status, text] => (status.parse().ok(), Some(*text)),
            _ => (None, None),
        };
        match (status, text) {
            (Some(status @ (301 | 302 | 303 | 307 | 308)), Some(url)) => {
                Ok(Statement::Redirect(status, self.variables.template(url)?))
            }
            (Some(status @ 200..600), text) => {
                let lines = text.into_iter().flat_map(|text| text.split('\n'));
                let lines = lines.map(|line| self.variables.template(line.trim_end_matches('\r')));
                Ok(Statement::Respond(status, lines.collect::<Result<_, _>>()?))
            }
            _ => Err("needs a status from 200 to 599, or a URL".to_owned()),
        }
    }

    /// `set`, and `auth_request_set`, which the authentication filter carries out.
    fn set(&mut self, directive: &Directive, written: &str, value: &str) -> Result<Option<Statement>, String> {
        let name = written.strip_prefix('$').ok_or(MALFORMED)?.to_ascii_lowercase();
        let is_plain = directive.name == "set";
        match Variable::named(&name) {
            Variable::Query if is_plain => {}
            Variable::Custom(_) if name == "limit_rate" => {
                self.warnings.push(problem(directive, "is ignored: response bandwidth is not limited", false));
                return Ok(None);
            }
            Variable::Custom(_) if self.variables.is_read(&name) => {}
            // A declaration, or a copy of what the authentication service said, demands nothing of a client.
            Variable::Custom(_) if value.is_empty() || !is_plain && value.starts_with("$upstream_") => return Ok(None),
            Variable::Custom(_) => {
                return Err(format!("sets {}, which only code outside this Ingress could read", shown(written)));
            }
            _ => return Err(format!("cannot change {}", shown(written))),
        }
        is_plain.then(|| self.variables.template(value).map(|value| Statement::Set(name, value))).transpose()
    }

    fn condition(&mut self, args: &[&str]) -> Result<Condition, String> {
        let (subject, test, is_negated) = match args {
            [subject] => (subject, Test::IsSet, false),
            [subject, op @ ("=" | "!="), other] => {
                (subject, Test::Equals(self.variables.template(other)?), *op == "!=")
            }
            [subject, op @ ("~" | "~*" | "!~" | "!~*"), regex] => {
                (subject, Test::Matches(self.pattern(regex, op.ends_with('*'))?), op.starts_with('!'))
            }
            _ => return Err("has an unsupported condition; files are never read".to_owned()),
        };
        let name = subject.strip_prefix('$').unwrap_or("-");
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            return Err(format!("must test a variable, not {}", shown(subject)));
        }
        Ok(Condition { subject: self.variables.template(subject)?, test, is_negated })
    }

    fn location(&mut self, args: &[&str]) -> Result<LocationMatch, String> {
        let (modifier, path) = match args {
            [modifier, path] => (*modifier, *path),
            [word] => {
                let split = |modifier| Some((modifier, word.strip_prefix(modifier)?));
                ["=", "^~", "~*", "~"].into_iter().find_map(split).unwrap_or(("", word))
            }
            _ => return Err(MALFORMED.to_owned()),
        };
        match modifier {
            "" => Ok(LocationMatch::Prefix(path.to_owned())),
            "=" => Ok(LocationMatch::Exact(path.to_owned())),
            "^~" => Ok(LocationMatch::FinalPrefix(path.to_owned())),
            "~" | "~*" => self.pattern(path, modifier == "~*").map(LocationMatch::Regex),
            _ => Err(MALFORMED.to_owned()),
        }
    }

    fn pattern(&mut self, regex: &str, ignores_case: bool) -> Result<Pattern, String> {
        self.regexes += 1;
        if self.regexes > MAX_REGEXES {
            return Err(format!("exceeds the limit of {MAX_REGEXES} regular expressions in a snippet"));
        }
        let source = format!("{}{}", if ignores_case { "(?i)" } else { "" }, from_pcre(regex));
        match route_regex::problem(&source, RegexContext::Search) {
            Some(why) => Err(format!("has the unsupported regular expression {}: {why}", shown(regex))),
            None => Ok(Pattern::new(source)),
        }
    }
}

/// Escapes what is literal in PCRE but means something else here: `\<`, `\>`, a brace that starts no repetition, and
/// `[`, `&` and `~` in a class. Read differently, a regex that closes paths would leave some open.
fn from_pcre(regex: &str) -> String {
    let (mut translated, mut rest, mut in_class) = (String::new(), regex, false);
    while let Some(c) = rest.chars().next() {
        let after = rest.get(c.len_utf8()..).unwrap_or_default();
        let is_count =
            || after.split_once('}').is_some_and(|(count, _)| count.starts_with(|c: char| c.is_ascii_digit()));
        let length = match c {
            '\\' if after.starts_with(['<', '>']) => {
                rest = after;
                continue;
            }
            '\\' if after.starts_with("p{") || after.starts_with("P{") || after.starts_with("x{") => 3,
            '\\' => 1 + after.chars().next().map_or(0, char::len_utf8),
            '[' if in_class && after.starts_with(':') => after.find(":]").map_or(1, |end| end + 3),
            '[' if !in_class => {
                in_class = true;
                1 + ["^]", "]"].iter().find(|start| after.starts_with(**start)).map_or(0, |start| start.len())
            }
            _ => {
                let is_literal = if in_class { matches!(c, '[' | '&' | '~') } else { c == '{' && !is_count() };
                translated.extend(is_literal.then_some('\\'));
                in_class &= c != ']';
                c.len_utf8()
            }
        };
        let (token, left) = rest.split_at_checked(length).unwrap_or((rest, ""));
        translated.push_str(token);
        rest = left;
    }
    translated
}

/// `limit_except GET { deny all; }`.
fn limit_except(methods: &[&str], inner: &[Directive]) -> Result<Statement, String> {
    let denies_all = matches!(inner, [only] if only.name == "deny" && only.args == ["all"]);
    if !denies_all {
        return Err("is supported only with `deny all;` as its block".to_owned());
    }
    let mut methods: Vec<String> = methods.iter().map(|method| method.to_ascii_uppercase()).collect();
    // Allowing GET also allows HEAD.
    methods.extend(methods.iter().any(|method| method == "GET").then(|| "HEAD".to_owned()));
    Ok(Statement::Methods(methods))
}
