//! Snippets of nginx configuration: their syntax, their rules and templates. The first line of an input is a request's
//! target, and the rest is the snippet.
//!
//! - Directives survive being written with quotes and parsed again.
//! - A snippet that closes its Ingress has exactly one problem, which is one short line.
//! - Rules that the leader accepts compile on a peer.
//! - A rewritten path is normalized, and a new query or a `Location` is printable ASCII.
//! - No variable takes a redirect to another host.
//! - The first line is also read as an outbound exclusion, which survives being written and parsed again.
//! - As a selector of Calico, that line or its negation selects a namespace.

use std::net::Ipv4Addr;

use http::{HeaderMap, Method};
use meshgate_core::evaluate::{self, Plan, Site};
use meshgate_core::route_regex::RegexCache;
use meshgate_core::sanitize::Canonical;
use meshgate_core::sanitize::path::normalise;
use meshgate_core::snapshot::rules::{HeaderAction, RequestRules};
use meshgate_core::snapshot::{Key, Kind, OutboundExclusion, PathMatch};
use meshgate_core::snippet::{Directive, Scope, Variables, parse, read};
use meshgate_core::template::{RequestVariables, Template};

/// Checks one input.
pub fn check(input: &[u8]) {
    let Some((target, text)) = str::from_utf8(input).ok().and_then(|input| input.split_once('\n')) else { return };
    crate::calico_selector::check(target);
    if let Ok(exclusion) = target.parse::<OutboundExclusion>() {
        assert_eq!(exclusion.to_string().parse::<OutboundExclusion>(), Ok(exclusion));
    }
    if let Ok(directives) = parse(text) {
        let written = write(&directives);
        assert!(parse(&written).ok().is_none_or(|again| write(&again) == written), "{written}");
    }
    let (path, query) = target.split_once('?').map_or((target, None), |(path, query)| (path, Some(query.to_owned())));
    let Ok(path) = normalise(path) else { return };
    let canonical = Canonical { host: "a.test".to_owned(), port: None, path, query, upgrade: None, waits: false };
    let request = RequestVariables {
        secure: false,
        port: 80,
        client: Ipv4Addr::LOCALHOST.into(),
        method: &Method::GET,
        canonical: &canonical,
        target: target.as_bytes(),
        headers: &HeaderMap::new(),
        route: &Key::new(Kind::Ingress, "shop", "web"),
        response: None,
        set: &[],
    };
    if let Ok(template) = Template::parse(&format!("https://b.test$arg_a/{text}")) {
        assert!(template.location(&request).is_none_or(|url| {
            url.strip_prefix("https://b.test").is_some_and(|rest| rest.starts_with(['/', '?', '#']))
        }));
    }
    for scope in [Scope::Server, Scope::Location] {
        check_rules(text, scope, request);
    }
}

fn check_rules(text: &str, scope: Scope, request: RequestVariables<'_>) {
    let snippet = read(text, scope, &Variables::of(&[text]));
    assert!(snippet.problems.iter().all(|it| it.message.len() < 2000 && !it.message.contains('\n')));
    assert!(snippet.problems.len() == 1 || !snippet.problems.iter().any(|problem| problem.closes));
    let mut rules = RequestRules::default();
    *(if scope == Scope::Server { &mut rules.host } else { &mut rules.path }) = snippet.statements;
    let rules = rules.compiled(&RegexCache::default()).expect("the leader has checked every regex");
    let all = PathMatch::Prefix("/".to_owned());
    let site = Site { statements: &rules.path, path: Some(&all), ..Site::NONE };
    let plan = evaluate::run(&rules.host, site, request, &mut |_| Ok(site));
    if let Some(path) = &plan.path {
        assert_eq!(normalise(path).as_ref(), Ok(path));
    }
    let location = plan.reply.as_ref().and_then(|reply| reply.location.as_ref());
    assert!(location.into_iter().chain(&plan.query).all(|text| text.bytes().all(|byte| byte.is_ascii_graphic())));
    let (variables, mut headers) = (RequestVariables { set: &plan.variables, ..request }, HeaderMap::new());
    let _ = Plan::change_request(plan.expand(HeaderAction::SetUpstream, &variables), &mut headers);
    plan.change_response((200, &mut headers), &variables, |seconds| seconds.to_string());
    assert!(!headers.contains_key("content-length") && !headers.contains_key("transfer-encoding"));
}

fn write(directives: &[Directive]) -> String {
    let quoted = |word: &String| format!("\"{}\" ", word.replace('\\', "\\\\").replace('"', "\\\""));
    let one = |Directive { name, args, block, .. }: &Directive| {
        let args: String = args.iter().map(quoted).collect();
        let args = if name == "if" { format!("( {args})") } else { args };
        let end = block.as_deref().map_or_else(|| ";".to_owned(), |block| format!("{{{}}}", write(block)));
        format!("{}{args}{end}", quoted(name))
    };
    directives.iter().map(one).collect()
}

/// The initial corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    [
        "/a/b%20c?a=.x\nrewrite ^/a/(?<rest>.*) /b/$rest?c=$1 last; location ^~ /b { deny 10.0.0.0/8; return 200 'x\\n$uri'; }",
        "/x.css\nif ($request_uri ~* \\.(css|[[:alpha:]&]{2})) { expires 1h30m; add_header A \"${host}b\" always; } # c",
        "//a%2Fb\nset $to $arg_a; if ($to != '') { return 301 https://$host$to; } rewrite (.*) $scheme://b.test$1? permanent;",
        "/\nmore_set_headers -s '200 404' -t text/html 'A: b' 'C*'; proxy_set_header Host $http_a; limit_except GET { deny all; }",
        "/\nsub_filter a b; access_by_lua_block { if a then return '}' end }",
        "[fd00::/64]:8000-8100/udp\n",
        "10.20.0.0/16\n",
        "!(team == 'red' || !has(pcns.team)) && team not in {'a', 'b'} || global() || !all()\n",
        "projectcalico.org/name starts with 's' && team ends with 'x' || team contains 'y'\n",
    ]
    .map(Vec::from)
    .into()
}
