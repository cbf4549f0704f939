//! `meshctl endpoints`: lists the endpoints of the backends, with the load and the ejections that the peers see.

use std::collections::BTreeSet;

use meshgate_proto::admin::ListEndpointsRequest;

use crate::analyze::not_in_effect::{Checked, Subject, leader_findings};
use crate::connect::Mesh;
use crate::failure::{Failure, Outcome};
use crate::human;
use crate::kinds::{self, Selector};
use crate::listing::{self, Listing, Row, Scope, View, Watch};
use crate::missing::Missing;
use crate::output::{Endpoint, Endpoints, Finding, Load};
use crate::route_failures::{self, RouteFailure};
use crate::screen::Screen;
use crate::table::{Cell, Table, Tint, plain};

const COLUMNS: [&str; 8] = ["BACKEND", "ENDPOINT", "POD", "NODE", "STATE", "IN-FLIGHT", "LATENCY", "EJECTED"];
const MORE_COLUMNS: [&str; 3] = ["FAILURES", "SEEN-FROM", "ZONE"];

const AFTER_HELP: &str = "\
IN-FLIGHT is the sum over the peers that send to the endpoint, and LATENCY the mean of their
averages. EJECTED counts those that avoid it after failures. -o wide has a row for each such peer.
The state `unhealthy` means that the endpoint fails the health check of a RoutePolicy, and `failing`
that the requests of some rule to its backend keep failing. The last errors then follow the table.
A backend without pods is `asleep`, `waking` or `closing` if meshgate scales it to zero, and `waiting`
if its traffic waits for another autoscaler.";

/// Flags of `meshctl endpoints`.
#[derive(clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct Args {
    /// Show only this Service, as service/NAMESPACE/NAME[:PORT], NAMESPACE/NAME or NAME
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(value_parser = |text: &str| Selector::parse(text, &kinds::SERVICE_KINDS))]
    service: Option<Selector>,
    /// Show only the backends of this route or Ingress, as KIND/NAMESPACE/NAME or NAMESPACE/NAME
    #[arg(long, value_parser = Selector::route)]
    route: Option<Selector>,
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    watch: Watch,
}

/// Prints the endpoints. It is a finding if a backend is unusable, or if nothing is known of a named Service or route.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    let request = request(&args)?;
    let port = args.service.as_ref().and_then(|service| service.number).map(|port| format!(":{port}"));
    let is_wanted = |backend: &String| port.as_ref().is_none_or(|port| backend.ends_with(port));
    let mut is_empty = false;
    let fetch = async || {
        let mut response = mesh.inspect(async |mut peer| peer.list_endpoints(request.clone()).await).await?;
        response.endpoints.retain(|endpoint| is_wanted(&endpoint.backend));
        response.empty_backends.retain(is_wanted);
        is_empty = response.endpoints.is_empty() && response.empty_backends.is_empty();
        let backends = response.endpoints.iter().map(|it| &it.backend).chain(&response.empty_backends);
        let listed = BTreeSet::from_iter(backends.map(|backend| service(backend)));
        let is_listed = |Finding { object, .. }: &Finding| {
            (object.kind == "XBackend" || kinds::SERVICE_KINDS.contains(&object.kind.as_str()))
                && listed.contains(&kinds::reference(
                    "Service",
                    &object.namespace,
                    &kinds::service_name(&object.kind, &object.name),
                ))
        };
        let mut endpoints = Endpoints::from(response);
        // With --watch, the age of an error would print it again every second.
        if !args.watch.watch {
            endpoints.failures = last_errors(mesh, &request.route, &endpoints).await;
        }
        let checked = Checked::new(endpoints, Subject::Backends, leader_findings(mesh).await);
        Ok(checked.filter(|finding| is_listed(finding) || is_selected(finding, &request)))
    };
    if listing::show(screen, args.watch, fetch).await? == Outcome::Finding {
        return Ok(Outcome::Finding);
    }
    Ok(Outcome::finding_if(is_empty && !args.watch.watch && (args.service.is_some() || args.route.is_some())))
}

/// The errors of the rules that lead to a failing endpoint.
async fn last_errors(mesh: &Mesh, route: &str, listed: &Endpoints) -> Vec<RouteFailure> {
    let failing = BTreeSet::from_iter(listed.endpoints.iter().filter(|it| it.state == "failing").map(|it| &it.backend));
    if failing.is_empty() {
        return Vec::new();
    }
    let mut failures = route_failures::failing(mesh, route).await;
    failures.retain(|it| it.backend.as_ref().is_some_and(|backend| failing.contains(backend)));
    failures
}

/// Whether a finding passes the filters. That of a route names the Service only in its message, as `namespace/name`.
fn is_selected(finding: &Finding, request: &ListEndpointsRequest) -> bool {
    let allows = |filter: &str, value: &str| filter.is_empty() || filter == value;
    let own = format!("{}/{}", finding.object.namespace, finding.object.name);
    let words = finding.message.split([' ', ',', ';', ':']).chain([own.as_str()]);
    let mut names = words.filter_map(|word| word.split_once('/'));
    allows(&request.route, &own)
        && names.any(|(namespace, name)| allows(&request.namespace, namespace) && allows(&request.service, name))
}

fn request(args: &Args) -> Result<ListEndpointsRequest, Failure> {
    let namespace = match (args.service.as_ref().and_then(|it| it.namespace.as_ref()), &args.scope.namespace) {
        (Some(own), Some(flag)) if own != flag => {
            return Err(Failure::Usage(format!("the Service is in the namespace {own}, but -n says {flag}")));
        }
        (own, flag) => own.or(flag.as_ref()).cloned().unwrap_or_default(),
    };
    let route = match &args.route {
        Some(Selector { namespace: None, name, .. }) => match &args.scope.namespace {
            Some(namespace) => format!("{namespace}/{name}"),
            None => return Err(Failure::Usage(format!("--route {name} needs a namespace; try NAMESPACE/{name}"))),
        },
        route => route.as_ref().map(Selector::filter).unwrap_or_default(),
    };
    let service =
        args.service.as_ref().map(|it| kinds::service_name(it.kind.unwrap_or_default(), &it.name)).unwrap_or_default();
    Ok(ListEndpointsRequest { namespace, service, route })
}

impl Listing for Endpoints {
    fn view(&self, screen: &Screen) -> View {
        let wide = screen.is_wide();
        let columns = [&COLUMNS[..], if wide { &MORE_COLUMNS[..] } else { &[] }].concat();
        let mut view = View { table: Table::new(&columns), ..View::default() };
        match screen.fit_width() {
            Some(..100) => view.table.hide(&["POD", "IN-FLIGHT", "LATENCY"]),
            Some(100..135) => view.table.hide(&["POD"]),
            _ => {}
        }
        for endpoint in &self.endpoints {
            if wide && !endpoint.loads.is_empty() {
                view.rows.extend(endpoint.loads.chunks(1).map(|load| row(endpoint, load, true)));
            } else {
                view.rows.push(row(endpoint, &endpoint.loads, wide));
            }
        }
        for backend in &self.empty_backends {
            let mut cells = vec![plain(kinds::backend(backend)), Cell::new("<none>", Tint::Bad)];
            cells.resize(columns.len(), plain(""));
            view.rows.push(Row::new(service(backend), backend.clone(), cells));
        }
        view.notes.extend(self.failures.iter().map(|failure| format!("Last error of {failure}")));
        if view.rows.is_empty() {
            view.notes.push("No endpoints. `meshctl routes` shows which Services are backends.".to_owned());
        }
        view
    }

    fn missing(&self) -> &[Missing] {
        &self.missing
    }
}

/// `service/shop/cart` for `shop/cart:80`.
fn service(backend: &str) -> String {
    kinds::backend(backend.rsplit_once(':').map_or(backend, |(service, _)| service))
}

/// An endpoint as the peers of `loads` see it.
fn row(endpoint: &Endpoint, loads: &[Load], wide: bool) -> Row {
    let text = |text: &Option<String>| plain(text.as_deref().unwrap_or_default());
    let namespace = endpoint.backend.split_once('/').map_or("", |(namespace, _)| namespace);
    let pod =
        endpoint.pod.as_ref().map(|pod| kinds::reference("Pod", if pod.contains('/') { "" } else { namespace }, pod));
    let latencies = Vec::from_iter(loads.iter().filter_map(|load| load.latency_ms));
    let latency = (!latencies.is_empty()).then(|| latencies.iter().sum::<f64>() / latencies.len() as f64);
    let ejected = match loads.iter().filter(|load| load.ejected).count() {
        0 => plain("no"),
        _ if wide => Cell::new("yes", Tint::Bad),
        count => Cell::new(format!("{count}/{}", loads.len()), Tint::Bad),
    };
    let sum = |figure: fn(&Load) -> u32| plain(loads.iter().map(figure).map(u64::from).sum::<u64>().to_string());
    let mut cells = vec![
        plain(kinds::backend(&endpoint.backend)),
        plain(&endpoint.address),
        text(&pod),
        text(&endpoint.node),
        Cell::new(
            &endpoint.state,
            match endpoint.state.as_str() {
                "ready" => Tint::Good,
                "unhealthy" | "failing" => Tint::Bad,
                _ => Tint::Warn,
            },
        ),
        sum(|load| load.in_flight),
        text(&latency.map(human::millis)),
        ejected.clone(),
    ];
    let sender = loads.first().filter(|_| wide).map(|load| load.node.clone());
    if wide {
        cells.extend([sum(|load| load.failures), text(&sender), text(&endpoint.zone)]);
    }
    Row {
        name: service(&endpoint.backend),
        key: format!("{} {} {sender:?}", endpoint.backend, endpoint.address),
        // The load changes with every request.
        state: format!("{:?}", (&pod, &endpoint.node, &endpoint.state, ejected)),
        cells,
    }
}
