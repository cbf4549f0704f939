//! `meshctl explain`: shows the status that a request would get, which route would serve it, why the others would
//! not, and which policies apply. For a server outside the cluster, it shows the verdict of EgressPolicies.

mod causes;
mod code;
mod egress;

use std::net::IpAddr;
use std::path::PathBuf;

use meshgate_core::table::Sender;
use meshgate_proto::admin::backends_client::BackendsClient;
use meshgate_proto::admin::{ExplainBackendRequest, ExplainRequest, Header};
use meshgate_wire::admin_messages;

use crate::analyze::LiveCaveats;
use crate::connect::{MAX_RESPONSE_SIZE, Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::flags::Format;
use crate::manifests::Manifests;
use crate::output::{Explained, Explanation, Finding, ObjectName, PossibleReply, Tried};
use crate::screen::{Screen, note};
use crate::table::{Cell, Table, Tint, plain};
use crate::{analyze, explain_backend, human, kinds};

/// Flags of `meshctl explain`.
#[derive(clap::Args)]
#[command(after_help = egress::HELP, group = clap::ArgGroup::new("client").args(["source", "service_account"]))]
pub struct Args {
    /// Request URL, such as `https://shop.example/cart?x=1`; the scheme defaults to http. Or a finding code, such as MG0375
    #[arg(value_name = "URL|CODE", required_unless_present = "backend")]
    url: Option<String>,
    /// In place of a URL: list every way to this Service, as service/NAMESPACE/NAME or NAMESPACE/NAME, with its restrictions
    #[arg(long, value_name = "SERVICE", value_parser = explain_backend::service)]
    #[arg(conflicts_with_all = ["url", "method", "headers", "source", "service_account", "gateway"])]
    backend: Option<ExplainBackendRequest>,
    /// Request method
    #[arg(short = 'X', long, default_value = "GET")]
    method: String,
    /// Request header, as in curl; may be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME: VALUE", value_parser = header)]
    headers: Vec<Header>,
    /// IP address of the client
    #[arg(long, value_name = "ADDRESS")]
    source: Option<IpAddr>,
    /// Service account of the client's pod, as serviceaccount/NAMESPACE/NAME or NAMESPACE/NAME
    #[arg(long, value_name = "ACCOUNT", value_parser = account, conflicts_with = "source")]
    service_account: Option<String>,
    /// Consider only this Gateway, as KIND/NAMESPACE/NAME, NAMESPACE/NAME or NAME
    #[arg(long, default_value = "", hide_default_value = true, value_parser = kinds::parent_filter)]
    gateway: String,
    /// Check the URL or HOST:PORT only against the client's EgressPolicies, as a server outside the cluster
    #[arg(long, requires = "client", conflicts_with = "gateway")]
    egress: bool,
    /// The labels of the client's pod, by which EgressPolicies select it; implies --egress
    #[arg(
        short = 'l',
        long,
        value_name = "NAME=VALUE,...",
        value_delimiter = ',',
        requires = "client",
        conflicts_with = "gateway"
    )]
    labels: Vec<String>,
    /// Use manifests offline: a file, a folder at any depth, or - for standard input; may be repeated
    #[arg(short = 'f', long = "file", value_name = "PATH")]
    file: Vec<PathBuf>,
}

fn header(text: &str) -> Result<Header, String> {
    let (name, value) = text.split_once(':').ok_or("expected `name: value`")?;
    Ok(Header { name: name.trim().to_owned(), value: value.trim().to_owned() })
}

fn account(text: &str) -> Result<String, String> {
    match text.split('/').collect::<Vec<_>>()[..] {
        [namespace, name] | ["serviceaccount" | "sa", namespace, name] if !namespace.is_empty() && !name.is_empty() => {
            Ok(format!("{namespace}/{name}"))
        }
        _ => Err("expected NAMESPACE/NAME".to_owned()),
    }
}

/// Prints how each Gateway handles the request. The exit code is 1 if it fails at the one with the most specific host.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    if let Some(code) = args.url.as_ref().filter(|text| code::is_code(text)) {
        return code::run(screen, code);
    }
    let manifests = (!args.file.is_empty()).then(|| Manifests::read(&args.file, None)).transpose()?;
    manifests.iter().for_each(analyze::print_caveats);
    if let Some(service) = args.backend {
        return explain_backend::run(mesh, screen, service, manifests).await;
    }
    let url = args.url.unwrap_or_default();
    let request = ExplainRequest {
        method: args.method,
        url: if url.contains("://") { url } else { format!("http://{url}") },
        headers: args.headers,
        gateway: args.gateway,
        source: args.source.map(|address| address.to_string()).unwrap_or_default(),
        service_account: args.service_account.unwrap_or_default(),
    };
    let outcome = if args.egress || !args.labels.is_empty() || egress::is_not_http(&request) {
        egress::Answer::ask(mesh, manifests.as_ref(), &request, args.labels).await?.print(screen)?
    } else {
        explain_request(mesh, screen, &request, manifests.as_ref()).await?
    };
    Ok(if manifests.is_some_and(|manifests| !manifests.unread.is_empty()) { Outcome::Finding } else { outcome })
}

/// Explains an HTTP request by the routes that it meets or, if it has none and the client has any, by EgressPolicies.
async fn explain_request(
    mesh: &Mesh,
    screen: &Screen,
    request: &ExplainRequest,
    manifests: Option<&Manifests>,
) -> Result<Outcome, Failure> {
    let explanation = match manifests {
        Some(manifests) => admin_messages::explain_url(&manifests.table, &Sender::default(), &[], request)
            .map(Explanation::from)
            .map_err(|error| Failure::Usage(format!("invalid request: {error}")))?,
        None => ask_peer(mesh, request).await?,
    };
    if explanation.client.is_none() && !(request.source.is_empty() && request.service_account.is_empty()) {
        let message = "the peer is too old for --source and --service-account; upgrade it, or use -f";
        return Err(Failure::Usage(message.to_owned()));
    }
    let outside = egress::Answer::if_outside(mesh, manifests, request).await?;
    let names_host =
        |told: &Explained| told.gateway_kind == "Service" || told.tried.iter().any(|it| it.route.host != "*");
    let is_served = explanation.explained.iter().any(names_host);
    if let Some(answer) = outside.as_ref().filter(|answer| answer.has_policies() && !is_served) {
        let outcome = answer.print(screen)?;
        if explanation.explained.iter().any(|told| taken(told).is_some()) {
            note("If the host leads to a Gateway's route for all hosts, name the Gateway with --gateway.");
        }
        return Ok(outcome);
    }
    // The answer waits for the leader only if it needs the findings.
    let needs_cause = manifests.is_none() && explanation.explained.is_empty();
    let caveats = if needs_cause { Some(LiveCaveats::fetch(mesh).await) } else { None };
    print(screen, request, &explanation, &caveats.as_ref().map(LiveCaveats::unserved).unwrap_or_default())?;
    let leading = explanation.explained.first();
    let has_own_route = leading.and_then(taken).is_some_and(|tried| tried.route.host != "*");
    let print_causes = |findings: &[Finding]| {
        if !has_own_route && explanation.refused.is_none() {
            causes::print(&causes::among(findings, &request.url));
        }
    };
    if let Some(manifests) = manifests {
        print_causes(&manifests.findings);
    } else {
        let caveats = match caveats {
            Some(caveats) => caveats,
            None => LiveCaveats::fetch(mesh).await,
        };
        caveats.print();
        print_causes(caveats.findings());
    }
    outside.inspect(egress::Answer::mention);
    Ok(Outcome::finding_if(!leading.is_some_and(Explained::succeeds)))
}

/// Falls back to `Admin.Explain` for a peer without `ExplainUrl`, and says what is then missing.
async fn ask_peer(mesh: &Mesh, request: &ExplainRequest) -> Result<Explanation, Failure> {
    let client = |channel| BackendsClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);
    match mesh.call_channel(RESPONSE_TIMEOUT, async |channel| client(channel).explain_url(request.clone()).await).await
    {
        Err(Failure::Older(_)) => {}
        result => return result.map(Explanation::from),
    }
    let mut response = mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.explain(request.clone()).await).await?;
    response.explained.sort_by_cached_key(admin_messages::relevance);
    let explanation = Explanation::from(response);
    let has_target = |told: &Explained| {
        matches!(told.status, Some(300..400))
            || taken(told).is_some_and(|tried| tried.route.policies_text.contains("rewrite"))
    };
    let has_port = request.url.parse::<http::Uri>().is_ok_and(|url| url.port().is_some());
    if explanation.explained.iter().any(has_target) {
        note("The peer is too old to show where a redirect or rewrite leads; upgrade it, or use -f.");
    } else if has_port && explanation.explained.is_empty() && explanation.refused.is_none() {
        note("The peer is too old to look up bound ports; use the port that the listener declares.");
    }
    Ok(explanation)
}

fn print(
    screen: &Screen,
    request: &ExplainRequest,
    explanation: &Explanation,
    unserved: &[String],
) -> Result<(), Failure> {
    let asked = format!("{} {}", request.method, request.url);
    match screen.format {
        Format::Json | Format::Yaml => return screen.document(explanation),
        Format::Name => {
            let taken = explanation.explained.iter().filter_map(taken);
            return screen.names(taken.map(name));
        }
        Format::Table | Format::Wide | Format::Markdown => {}
    }
    if let Some(client) = &explanation.client {
        screen.lines(&[client_line(client)])?;
    }
    if let (Some(status), Some(reason)) = (explanation.refused, &explanation.reason) {
        return screen.lines(&[vec![plain(asked), Cell::new(format!("is rejected: {status} {reason}"), Tint::Bad)]]);
    }
    if explanation.explained.is_empty() {
        return screen.lines(&[vec![plain(asked), Cell::new(no_listener(explanation, unserved), Tint::Bad)]]);
    }
    // Scripts and -o wide get every Gateway in full.
    let count = if screen.fit_width().is_some() { 1 } else { explanation.explained.len() };
    let (in_full, others) = explanation.explained.split_at(count);
    for (number, told) in in_full.iter().enumerate() {
        if number > 0 {
            screen.lines(&[Vec::new()])?;
        }
        print_in_full(screen, told)?;
    }
    if !others.is_empty() {
        screen.lines(&[Vec::new(), vec![plain("At other listeners (-o wide shows them in full):")]])?;
        screen.lines(&Vec::from_iter(others.iter().map(headline)))?;
    }
    Ok(())
}

fn client_line(client: &str) -> Vec<Cell> {
    let client = client.replace(", pod ", ", pod/").replace(", service account ", ", serviceaccount/");
    vec![plain(format!("Client: {client}"))]
}

fn print_in_full(screen: &Screen, told: &Explained) -> Result<(), Failure> {
    screen.lines(&[headline(told)])?;
    screen.lines(&details(told))?;
    screen.lines(&told.possible.iter().map(possible).collect::<Vec<_>>())?;
    // Hide rules with another path by default, because a host may have thousands.
    let (shown, other_paths): (Vec<_>, Vec<_>) =
        told.tried.iter().partition(|tried| screen.is_wide() || tried.lacks.as_deref() != Some("path"));
    if !shown.is_empty() {
        screen.table(&matches(&shown))?;
    }
    if !told.policies.is_empty() {
        screen.lines(&[Vec::new()])?;
        screen.table(&policies(told))?;
    }
    if !told.settings.is_empty() {
        screen.lines(&[Vec::new()])?;
        screen.table(&settings(told))?;
    }
    if !told.endpoints.is_empty() {
        screen.lines(&[Vec::new()])?;
        screen.table(&endpoints(told))?;
    }
    if !other_paths.is_empty() {
        let have = if other_paths.len() == 1 { "has" } else { "have" };
        note(&format!(
            "{} for this host {have} a different path; use -o wide to show them.",
            human::count(other_paths.len(), "other rule")
        ));
    }
    Ok(())
}

/// Why a request arrives nowhere. Peers leave out the `unserved` Gateways, whatever their listeners are.
fn no_listener(explanation: &Explanation, unserved: &[String]) -> String {
    let none = match Vec::from_iter(unserved.iter().map(String::as_str)).as_slice() {
        [] => "none".to_owned(),
        names => format!("no node serves {}, and nothing else", human::some_of(names)),
    };
    match explanation.client {
        Some(_) => format!("reaches no listener or mesh route: {none} matches this host, scheme, port and client"),
        None => format!("reaches no listener: {none} matches this host, scheme and port"),
    }
}

/// `gateway/infra/web, port 80: httproute/shop/cart#0`, with the status before the rule if it is a local reply.
fn headline(told: &Explained) -> Vec<Cell> {
    let ObjectName { namespace, name } = &told.gateway;
    let gateway = plain(format!("{}, port {}:", kinds::parent(&told.gateway_kind, namespace, name), told.port));
    let tint = match told.status {
        _ if told.succeeds() => Tint::Good,
        Some(_) => Tint::Bad,
        None => Tint::Warn,
    };
    let answer = match (told.status.zip(told.reason.as_ref()), taken(told)) {
        (Some((status, reason)), Some(tried)) => format!("{status} {reason} ({})", rule(tried)),
        (Some((status, reason)), None) => format!("{status} {reason}"),
        (None, Some(tried)) => rule(tried),
        (None, None) => "no result".to_owned(),
    };
    vec![gateway, Cell::new(answer, tint)]
}

/// The lines below the headline, such as `  Location: https://shop.example/`.
fn details(told: &Explained) -> Vec<Vec<Cell>> {
    let unbound =
        told.bind_error.iter().map(|error| Cell::new(format!("  but the peer does not listen: {error}"), Tint::Bad));
    let location = told.location.iter().map(|location| plain(format!("  Location: {location}")));
    let rewrites =
        told.rewrites.iter().map(|to| plain(format!("  rewritten for {}: {}{}", to.backend, to.host, to.path)));
    unbound.chain(location).chain(rewrites).map(|cell| vec![cell]).collect()
}

/// `  or 503 no_endpoints if the backend service/shop/cart-v2:80 is chosen (10% of requests)`
fn possible(PossibleReply { status, reason, condition, percent }: &PossibleReply) -> Vec<Cell> {
    let share = percent.map(|percent| format!(" ({}% of requests)", (percent * 100.0).ceil() / 100.0));
    let reply = Cell::new(format!("{status} {reason}"), Tint::Warn);
    vec![plain("  or"), reply, plain(format!("{condition}{}", share.unwrap_or_default()))]
}

fn matches(shown: &[&Tried]) -> Table {
    let mut table = Table::new(&["TRIED", "HOST", "PATH", "MATCH", "RULE", "BACKENDS", "POLICIES"]);
    // The verdict names the condition that fails.
    table.hide(&["MATCH"]);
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
            plain(&route.backends_text),
            plain(&route.policies_text),
        ]);
    }
    table
}

/// One row for each restriction.
fn policies(told: &Explained) -> Table {
    let mut table = Table::new(&["POLICY", "SCOPE", "RESTRICTION"]);
    for policy in &told.policies {
        let problem = policy.problem.iter().map(|problem| Cell::new(format!("closes the route: {problem}"), Tint::Bad));
        let mut cells: Vec<Cell> = problem.chain(policy.restrictions.iter().map(plain)).collect();
        if cells.is_empty() {
            cells.push(plain(""));
        }
        for cell in cells {
            table.push(vec![plain(&policy.object), plain(&policy.scope), cell]);
        }
    }
    table
}

fn settings(told: &Explained) -> Table {
    let mut table = Table::new(&["SETTING", "VALUE", "FROM", "OVERRIDES"]);
    for setting in &told.settings {
        let overrides = setting.overrides.join(", ");
        table.push(vec![plain(&setting.name), plain(&setting.value), plain(&setting.source), plain(overrides)]);
    }
    table
}

fn endpoints(told: &Explained) -> Table {
    let mut table = Table::new(&["BACKEND", "ENDPOINT", "NODE", "POD"]);
    for endpoint in &told.endpoints {
        let text = |text: &Option<String>| plain(text.as_deref().unwrap_or_default());
        let spell = |kind: &str, name: &String| match &endpoint.namespace {
            Some(namespace) => kinds::reference(kind, namespace, name),
            None => name.clone(),
        };
        let (backend, pod) = (spell("Service", &endpoint.backend), endpoint.pod.as_ref().map(|pod| spell("Pod", pod)));
        table.push(vec![plain(backend), plain(&endpoint.address), text(&endpoint.node), text(&pod)]);
    }
    table
}

fn taken(told: &Explained) -> Option<&Tried> {
    told.tried.iter().find(|tried| tried.verdict == "taken").filter(|_| !told.is_unrouted())
}

fn name(tried: &Tried) -> String {
    kinds::reference(&tried.route.kind, &tried.route.namespace, &tried.route.name)
}

/// `httproute/shop/cart#0`
fn rule(tried: &Tried) -> String {
    format!("{}#{}", name(tried), tried.route.rule)
}
