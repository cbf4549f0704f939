//! `meshctl explain`: shows which route would serve a request, and why the others would not.

use std::path::PathBuf;
use std::sync::Arc;

use meshgate_core::snapshot::{Key, Resource, SnapshotId};
use meshgate_core::table::Table as Routing;
use meshgate_proto::admin::{ExplainRequest, Header};
use meshgate_wire::admin_messages;

use crate::analyze::Manifests;
use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::flags::Format;
use crate::output::{Explained, Explanation, ObjectName, Tried};
use crate::screen::Screen;
use crate::table::{Cell, Table, Tint, plain};
use crate::{human, kinds};

/// Flags of `meshctl explain`.
#[derive(clap::Args)]
pub struct Args {
    /// Request URL, such as `https://shop.example/cart?x=1`; the scheme defaults to http
    url: String,
    /// Request method
    #[arg(short = 'X', long, default_value = "GET")]
    method: String,
    /// Request header, as in curl; may be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME: VALUE", value_parser = header)]
    headers: Vec<Header>,
    /// Consider only this Gateway, given as NAMESPACE/NAME or NAME
    #[arg(long, default_value = "", hide_default_value = true)]
    gateway: String,
    /// Use a directory of manifests offline, without contacting a peer
    #[arg(short = 'f', long = "file", value_name = "DIR")]
    file: Option<PathBuf>,
}

fn header(text: &str) -> Result<Header, String> {
    let (name, value) = text.split_once(':').ok_or("expected `name: value`")?;
    Ok(Header { name: name.trim().to_owned(), value: value.trim().to_owned() })
}

/// Prints how each Gateway handles the request. The exit code is 1 if none has a route for it.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    let url = if args.url.contains("://") { args.url } else { format!("http://{}", args.url) };
    let request = ExplainRequest { method: args.method, url, headers: args.headers, gateway: args.gateway };
    let answer = match &args.file {
        Some(directory) => admin_messages::explain(&offline(directory)?, &request)
            .map_err(|error| Failure::Usage(format!("invalid request: {error}")))?,
        None => mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.explain(request.clone()).await).await?,
    };
    let explanation = Explanation::from(answer);
    print(screen, &request, &explanation)?;
    Ok(Outcome::finding_if(!explanation.explained.iter().any(|told| told.status.is_none())))
}

/// Builds the routing table that peers would build from the directory's manifests.
fn offline(directory: &std::path::Path) -> Result<Routing, Failure> {
    let manifests = Manifests::read(directory)?;
    let resources: Vec<(Key, Arc<Resource>)> = manifests
        .compiler
        .resources()
        .iter()
        .map(|(key, resource)| (key.clone(), Arc::new(resource.clone())))
        .collect();
    Ok(Routing::build(SnapshotId::default(), resources.iter().map(|(key, resource)| (key, resource))).0)
}

fn print(screen: &Screen, request: &ExplainRequest, explanation: &Explanation) -> Result<(), Failure> {
    let asked = format!("{} {}", request.method, request.url);
    match screen.format {
        Format::Json | Format::Yaml => return screen.document(explanation),
        Format::Name => {
            let taken = explanation.explained.iter().filter_map(taken);
            return screen.names(taken.map(name));
        }
        Format::Table | Format::Wide => {}
    }
    if let (Some(status), Some(reason)) = (explanation.refused, &explanation.reason) {
        return screen.lines(&[vec![plain(asked), Cell::new(format!("is rejected: {status} {reason}"), Tint::Bad)]]);
    }
    if explanation.explained.is_empty() {
        let none = "reaches no listener: none matches this host, scheme and port";
        return screen.lines(&[vec![plain(asked), Cell::new(none, Tint::Bad)]]);
    }
    for (number, told) in explanation.explained.iter().enumerate() {
        if number > 0 {
            screen.lines(&[Vec::new()])?;
        }
        screen.lines(&[headline(told)])?;
        // Hide rules with another path by default, because a host may have thousands.
        let (shown, other_paths): (Vec<_>, Vec<_>) =
            told.tried.iter().partition(|tried| screen.is_wide() || tried.lacks.as_deref() != Some("path"));
        if !shown.is_empty() {
            screen.table(&matches(&shown))?;
        }
        if !told.endpoints.is_empty() {
            screen.lines(&[Vec::new()])?;
            screen.table(&endpoints(told))?;
        }
        if !other_paths.is_empty() {
            let have = if other_paths.len() == 1 { "has" } else { "have" };
            eprintln!(
                "{} for this host {have} a different path; use -o wide to show them.",
                human::count(other_paths.len(), "other rule")
            );
        }
    }
    Ok(())
}

/// `Gateway infra/web, port 80: HTTPRoute shop/cart#0`
fn headline(told: &Explained) -> Vec<Cell> {
    let ObjectName { namespace, name } = &told.gateway;
    let gateway =
        if namespace.is_empty() { format!("IngressClass {name}") } else { format!("Gateway {namespace}/{name}") };
    let gateway = plain(format!("{gateway}, port {}:", told.port));
    let answer = match (taken(told), told.status, &told.reason) {
        (_, Some(status), Some(reason)) => Cell::new(format!("{status} {reason}"), Tint::Bad),
        (Some(tried), ..) => Cell::new(rule(tried), Tint::Good),
        _ => plain("no result"),
    };
    vec![gateway, answer]
}

fn matches(shown: &[&Tried]) -> Table {
    let mut table = Table::new(&["TRIED", "HOST", "PATH", "MATCH", "RULE", "BACKENDS", "POLICIES"]);
    for tried in shown {
        let verdict = match (tried.verdict.as_str(), &tried.lacks) {
            ("taken", _) => Cell::new("taken", Tint::Good),
            (_, Some(lacks)) => plain(format!("no: {lacks}")),
            (verdict, None) => plain(verdict),
        };
        let route = &tried.route;
        let text = |text: &Option<String>| plain(text.as_deref().unwrap_or_default());
        table.push(vec![
            verdict,
            plain(&route.host),
            plain(&route.path),
            text(&route.matches),
            plain(rule(tried)),
            text(&route.backends),
            text(&route.policies),
        ]);
    }
    table
}

fn endpoints(told: &Explained) -> Table {
    let mut table = Table::new(&["BACKEND", "ENDPOINT", "NODE", "POD"]);
    for endpoint in &told.endpoints {
        let text = |text: &Option<String>| plain(text.as_deref().unwrap_or_default());
        table.push(vec![plain(&endpoint.backend), plain(&endpoint.address), text(&endpoint.node), text(&endpoint.pod)]);
    }
    table
}

fn taken(told: &Explained) -> Option<&Tried> {
    told.tried.iter().find(|tried| tried.verdict == "taken").filter(|_| told.status.is_none())
}

fn name(tried: &Tried) -> String {
    kinds::reference(&tried.route.kind, &tried.route.namespace, &tried.route.name)
}

/// `HTTPRoute shop/cart#0`
fn rule(tried: &Tried) -> String {
    let route = &tried.route;
    format!("{} {}/{}#{}", route.kind, route.namespace, route.name, route.rule)
}
