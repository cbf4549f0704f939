//! Request rules to messages and back. Rules with a part that this version does not know count as an unknown filter.

use meshgate_core::snapshot::rules::{
    AfterRewrite, Condition, Expires, HeaderAction, HeaderRule, LocationMatch, Pattern, Replacement, RequestRules,
    Statement, Substitution, Test,
};
use meshgate_core::template::Template;
use meshgate_proto::snapshot as pb;
use pb::rule_statement::{self as part, Statement as Kind};

/// The header actions, by their number on the wire less one.
const ACTIONS: [HeaderAction; 5] = [
    HeaderAction::SetResponse,
    HeaderAction::AddResponse,
    HeaderAction::HideResponse,
    HeaderAction::SetRequest,
    HeaderAction::SetUpstream,
];

pub(super) fn encode(rules: &RequestRules) -> pb::RequestRules {
    pb::RequestRules { host: encode_block(&rules.host), path: encode_block(&rules.path), optional: rules.is_optional }
}

pub(super) fn decode(rules: pb::RequestRules) -> Option<RequestRules> {
    Some(RequestRules { host: decode_block(rules.host)?, path: decode_block(rules.path)?, is_optional: rules.optional })
}

pub(super) fn encode_block(block: &[Statement]) -> Vec<pb::RuleStatement> {
    let one = |it: &Statement| pb::RuleStatement { statement: Some(encode_one(it)), block: encode_block(it.block()) };
    block.iter().map(one).collect()
}

fn encode_one(statement: &Statement) -> Kind {
    match statement {
        Statement::Set(name, value) => Kind::Set(pb::Header { name: name.clone(), value: value.to_string() }),
        Statement::Respond(status, lines) => Kind::Respond(part::Respond {
            status: (*status).into(),
            lines: lines.iter().map(Template::to_string).collect(),
        }),
        Statement::Redirect(status, to) => {
            Kind::Redirect(part::Redirect { status: (*status).into(), location: to.to_string() })
        }
        Statement::Rewrite(pattern, to) => Kind::Rewrite(part::Rewrite {
            pattern: pattern.as_ref().map(|pattern| pattern.source.clone()),
            path: to.path.to_string(),
            query: to.query.as_ref().map(Template::to_string),
            keeps_query: to.keeps_query,
            then: match to.then {
                AfterRewrite::Continue => 1,
                AfterRewrite::Route => 2,
                AfterRewrite::Break => 3,
                AfterRewrite::Redirect(status) => status.into(),
            },
        }),
        Statement::Break => Kind::Stop(true),
        Statement::If(Condition { subject, test, is_negated }, _) => Kind::Condition(part::Condition {
            subject: subject.to_string(),
            negated: *is_negated,
            test: Some(match test {
                Test::IsSet => part::condition::Test::IsSet(true),
                Test::Equals(other) => part::condition::Test::Equals(other.to_string()),
                Test::Matches(pattern) => part::condition::Test::Matches(pattern.source.clone()),
            }),
        }),
        Statement::Location(LocationMatch::Exact(path), _) => Kind::ExactLocation(path.clone()),
        Statement::Location(LocationMatch::Prefix(path), _) => Kind::PrefixLocation(path.clone()),
        Statement::Location(LocationMatch::FinalPrefix(path), _) => Kind::FinalPrefixLocation(path.clone()),
        Statement::Location(LocationMatch::Regex(pattern), _) => Kind::RegexLocation(pattern.source.clone()),
        Statement::Access(allows, range) => {
            let range = range.map(|range| range.to_string()).unwrap_or_default();
            if *allows { Kind::Allow(range) } else { Kind::Deny(range) }
        }
        Statement::Header(rule) => Kind::Header(part::HeaderRule {
            action: (1..).zip(ACTIONS).find(|(_, action)| *action == rule.action).map_or(0, |(number, _)| number),
            name: rule.name.clone(),
            value: rule.value.to_string(),
            statuses: rule.statuses.iter().copied().map(u32::from).collect(),
            types: rule.types.clone(),
        }),
        Statement::Expires(Expires::Off) => Kind::ExpiresOff(true),
        Statement::Expires(Expires::Epoch) => Kind::ExpiresEpoch(true),
        Statement::Expires(Expires::Max) => Kind::ExpiresMax(true),
        Statement::Expires(Expires::After(seconds)) => Kind::ExpiresAfter(*seconds),
        Statement::Methods(names) => Kind::Methods(part::Methods { allowed: names.clone() }),
        Statement::DefaultType(name) => Kind::DefaultType(name.clone()),
        Statement::AbsoluteRedirects(is_on) => Kind::AbsoluteRedirects(*is_on),
        Statement::HeadSize(bytes) => Kind::HeadSize(*bytes as u64),
        Statement::Substitute(substitution) => encode_substitution(substitution),
    }
}

fn encode_substitution(substitution: &Substitution) -> Kind {
    let lines = |lines: &[Template]| lines.iter().map(Template::to_string).collect();
    match substitution {
        Substitution::Replace(text, new) => Kind::Replace(part::Replace { text: lines(text), replacement: lines(new) }),
        Substitution::Once(is_on) => Kind::ReplaceOnce(*is_on),
        Substitution::Types(names) => Kind::ReplaceTypes(part::MediaTypes { names: names.clone() }),
        Substitution::KeepsValidators(is_on) => Kind::ReplaceKeepsValidators(*is_on),
    }
}

pub(super) fn decode_block(block: Vec<pb::RuleStatement>) -> Option<Vec<Statement>> {
    block.into_iter().map(|it| decode_one(it.statement?, decode_block(it.block)?)).collect()
}

fn template(text: &str) -> Option<Template> {
    Template::parse(text).ok()
}

fn lines(lines: &[String]) -> Option<Vec<Template>> {
    lines.iter().map(|line| template(line)).collect()
}

fn status(number: u32) -> Option<u16> {
    u16::try_from(number).ok()
}

fn decode_one(kind: Kind, block: Vec<Statement>) -> Option<Statement> {
    let access = |allows, range: String| match range.is_empty() {
        true => Some(Statement::Access(allows, None)),
        false => Some(Statement::Access(allows, Some(range.parse().ok()?))),
    };
    Some(match kind {
        Kind::Set(it) => Statement::Set(it.name, template(&it.value)?),
        Kind::Respond(it) => Statement::Respond(status(it.status)?, lines(&it.lines)?),
        Kind::Redirect(it) => Statement::Redirect(status(it.status)?, template(&it.location)?),
        Kind::Rewrite(it) => {
            let then = match it.then {
                1 => AfterRewrite::Continue,
                2 => AfterRewrite::Route,
                3 => AfterRewrite::Break,
                300..400 => AfterRewrite::Redirect(status(it.then)?),
                _ => return None,
            };
            let query = it.query.as_deref().map(Template::parse).transpose().ok()?;
            let to = Replacement { path: template(&it.path)?, query, keeps_query: it.keeps_query, then };
            Statement::Rewrite(it.pattern.map(Pattern::new), to)
        }
        Kind::Stop(_) => Statement::Break,
        Kind::Condition(it) => {
            let test = match it.test? {
                part::condition::Test::IsSet(_) => Test::IsSet,
                part::condition::Test::Equals(other) => Test::Equals(template(&other)?),
                part::condition::Test::Matches(source) => Test::Matches(Pattern::new(source)),
            };
            Statement::If(Condition { subject: template(&it.subject)?, test, is_negated: it.negated }, block)
        }
        Kind::ExactLocation(path) => Statement::Location(LocationMatch::Exact(path), block),
        Kind::PrefixLocation(path) => Statement::Location(LocationMatch::Prefix(path), block),
        Kind::FinalPrefixLocation(path) => Statement::Location(LocationMatch::FinalPrefix(path), block),
        Kind::RegexLocation(source) => Statement::Location(LocationMatch::Regex(Pattern::new(source)), block),
        Kind::Allow(range) => access(true, range)?,
        Kind::Deny(range) => access(false, range)?,
        Kind::Header(it) => Statement::Header(HeaderRule {
            action: (1..).zip(ACTIONS).find(|(number, _)| *number == it.action)?.1,
            name: it.name,
            value: template(&it.value)?,
            statuses: it.statuses.into_iter().map(status).collect::<Option<_>>()?,
            types: it.types,
        }),
        Kind::ExpiresOff(_) => Statement::Expires(Expires::Off),
        Kind::ExpiresEpoch(_) => Statement::Expires(Expires::Epoch),
        Kind::ExpiresMax(_) => Statement::Expires(Expires::Max),
        Kind::ExpiresAfter(seconds) => Statement::Expires(Expires::After(seconds)),
        Kind::Methods(it) => Statement::Methods(it.allowed),
        Kind::DefaultType(name) => Statement::DefaultType(name),
        Kind::AbsoluteRedirects(is_on) => Statement::AbsoluteRedirects(is_on),
        Kind::HeadSize(bytes) => Statement::HeadSize(bytes.try_into().ok()?),
        Kind::Replace(it) => Statement::Substitute(Substitution::Replace(lines(&it.text)?, lines(&it.replacement)?)),
        Kind::ReplaceOnce(is_on) => Statement::Substitute(Substitution::Once(is_on)),
        Kind::ReplaceTypes(it) => Statement::Substitute(Substitution::Types(it.names)),
        Kind::ReplaceKeepsValidators(is_on) => Statement::Substitute(Substitution::KeepsValidators(is_on)),
    })
}
