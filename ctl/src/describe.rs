//! `meshctl describe`: shows one object, with the rows that the listings have for it.

pub mod client;

use std::collections::BTreeSet;

use meshgate_api::nearest_name;
use meshgate_proto::admin::{
    DescribeObjectRequest, DescribeObjectResponse, ListEndpointsRequest, ListFindingsRequest, ListGatewaysRequest,
    ListRouteFailuresResponse, ListRoutesRequest, ListRoutesResponse, MissingNode, ObjectDetail,
};
use serde::Serialize;

use crate::analyze::{file_errors, finding_text};
use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::human;
use crate::kinds::{self, Object};
use crate::listing::Listing;
use crate::missing::{Missing, MissingReporter};
use crate::output::{Endpoints, Finding, Gateways, ObjectRef, Routes};
use crate::policies::{Policies, REJECTED, repeats_finding, state_cell};
use crate::route_failures::{self, RouteFailure};
use crate::screen::{Screen, note};
use crate::table::{clean, plain};

const MAX_SIMILAR_NAMES: usize = 5;
const ACTIVE: &str = "active";
const UNKNOWN: &str = "unknown";

/// Flags of `meshctl describe`.
#[derive(clap::Args)]
pub struct Args {
    /// The object, as KIND/NAMESPACE/NAME or KIND/NAME, or only its kind if NAME follows
    object: String,
    /// The name after a kind, as NAME or NAMESPACE/NAME
    name: Option<String>,
    /// Namespace of the object [default: default]
    #[arg(short = 'n', long)]
    namespace: Option<String>,
}

/// The document of `meshctl describe`. `gateways`, `routes` and `endpoints` are the documents of those subcommands, limited to the
/// object, or `null` if they do not cover its kind.
#[derive(Serialize)]
struct Description {
    object: ObjectRef,
    /// `active`, `degraded`, `inactive` or `rejected`; `unknown` if the peer cannot tell.
    state: String,
    reason: Option<String>,
    findings: Vec<Finding>,
    details: Vec<ObjectDetail>,
    #[serde(flatten)]
    policies: Policies,
    gateways: Option<Gateways>,
    routes: Option<Routes>,
    endpoints: Option<Endpoints>,
    /// The rules of a route, or those that lead to a Service, whose latest requests have failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failures: Vec<RouteFailure>,
}

impl Description {
    /// Corrects the leader's `active`, which does not mean that requests succeed.
    fn check_health(&mut self, is_complete: bool) {
        if self.state != ACTIVE {
            return;
        }
        // The reason of an active route says why some of its requests fail. That of a pod only says how it is known.
        let mut problems = Vec::from_iter(self.reason.clone().filter(|_| self.object.kind != "Pod"));
        let failing = Vec::from_iter(self.failures.iter().filter(|it| it.is_failing).map(|it| it.rule.as_str()));
        if problems.is_empty() && !failing.is_empty() {
            problems.push(format!("the requests of {} keep failing", human::some_of(&failing)));
        }
        if problems.is_empty() {
            problems.extend(self.endpoints.iter().flat_map(unready_backends));
        }
        if self.gateways.as_ref().is_some_and(|it| it.outcome() == Outcome::Finding) {
            problems.push("a listener is not bound".to_owned());
        }
        if !problems.is_empty() {
            "degraded".clone_into(&mut self.state);
            self.reason = Some(problems.join("; "));
        } else if !is_complete {
            UNKNOWN.clone_into(&mut self.state);
        }
    }
}

/// Describes each backend that has no healthy endpoint.
fn unready_backends(listed: &Endpoints) -> Vec<String> {
    let mut backends = BTreeSet::from_iter(listed.endpoints.iter().map(|it| &it.backend).chain(&listed.empty_backends));
    // An entry without an address stands for the pod that the backend's traffic would wait for.
    let can_serve = |state: &str, address: &str| ["ready", "failing"].contains(&state) || address.is_empty();
    for endpoint in listed.endpoints.iter().filter(|it| can_serve(&it.state, &it.address)) {
        backends.remove(&endpoint.backend);
    }
    let describe = |backend: &String| {
        let name = kinds::backend(backend);
        if listed.endpoints.iter().any(|it| it.backend == *backend && it.state == "unhealthy") {
            format!("all endpoints of {name} fail the health check, so it is ignored")
        } else {
            format!("no ready endpoint for {name}")
        }
    };
    backends.into_iter().map(describe).collect()
}

/// Prints the object. It is a finding if it does not exist or is not fully in effect, or if a policy of it is rejected.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    screen.refuse_names("describe")?;
    let text = args.name.as_ref().map_or_else(|| args.object.clone(), |name| format!("{}/{name}", args.object));
    if text.starts_with("peer/") {
        return Err(Failure::Usage("a peer is not an object; `meshctl peers -o wide` shows its state".to_owned()));
    }
    let object = Object::parse_any(&text, args.namespace.as_deref())?;
    let mut request = DescribeObjectRequest::default();
    request.kind = object.kind.to_owned();
    request.namespace.clone_from(&object.namespace);
    request.name.clone_from(&object.name);
    let mut response = match client::call(mesh, async |mut peer| peer.describe_object(request.clone()).await).await {
        Err(Failure::Older(_)) => from_older_peer(mesh, &object).await?,
        result => result?,
    };
    file_errors::warn(mesh, &object).await;
    let mut failure = None;
    let may_have_endpoints = response.state != "not_found" || object.kind == "Pod";
    let mut endpoints =
        if may_have_endpoints { or_warn("endpoints", endpoints(mesh, &object).await, &mut failure) } else { None };
    if response.state == "not_found" && endpoints.as_ref().is_some_and(|it| !it.endpoints.is_empty()) {
        ACTIVE.clone_into(&mut response.state);
        "it is known only from an EndpointSlice".clone_into(&mut response.reason);
    }
    if response.state == "not_found" {
        report_not_found(mesh, &object, &response.reason).await;
        return Ok(Outcome::Finding);
    }
    let recent = or_warn("recent errors", recent_failures(mesh, &object).await, &mut failure).unwrap_or_default();
    let gateways = or_warn("listeners", gateways(mesh, &object).await, &mut failure);
    let rules = or_warn("rules", rules(mesh, &object).await, &mut failure);
    if let (Some(endpoints), Some(rules)) = (&mut endpoints, &rules) {
        remove_backends_of_namesakes(endpoints, rules, &object);
    }
    let mut description = Description {
        failures: recent.failures.into_iter().map(RouteFailure::from).collect(),
        state: response.state,
        reason: (!response.reason.is_empty()).then_some(response.reason),
        findings: response.findings.into_iter().map(Finding::from).collect(),
        details: response.details,
        policies: response.policies.into(),
        gateways,
        routes: rules.map(|listed| own_rules(listed, &object)),
        endpoints,
        object: ObjectRef { kind: object.kind.to_owned(), namespace: object.namespace, name: object.name },
    };
    description.check_health(failure.is_none());
    let missing = Missing::all(recent.missing);
    let is_reported = |it: &Missing| description.endpoints.as_ref().is_some_and(|listed| listed.missing.contains(it));
    MissingReporter::default().report(&Vec::from_iter(missing.into_iter().filter(|it| !is_reported(it))));
    if screen.is_document() {
        screen.document(&description)?;
    } else {
        print(screen, &description)?;
    }
    if let Some(failure) = failure {
        return Err(failure);
    }
    let is_unbound = description.gateways.as_ref().is_some_and(|it| it.outcome() == Outcome::Finding);
    let has_problem = is_unbound || ![ACTIVE, UNKNOWN].contains(&description.state.as_str());
    Ok(if has_problem { Outcome::Finding } else { description.policies.outcome() })
}

async fn from_older_peer(mesh: &Mesh, object: &Object) -> Result<DescribeObjectResponse, Failure> {
    let request = ListFindingsRequest { namespace: object.namespace.clone() };
    let listed = mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.list_findings(request.clone()).await).await?;
    let mut response = DescribeObjectResponse::default();
    response.findings.extend(listed.findings.into_iter().filter(|it| object.is(&it.kind, &it.namespace, &it.name)));
    let has_error = response.findings.iter().any(|finding| finding.severity == "error");
    response.state = if has_error { REJECTED } else { UNKNOWN }.to_owned();
    note("warning: the peer or its leader runs an older version, which cannot tell an object's state or policies");
    Ok(response)
}

async fn report_not_found(mesh: &Mesh, object: &Object, reason: &str) {
    note(&format!("error: {} was not found", kinds::reference(object.kind, &object.namespace, &object.name)));
    let mut similar = client::references(mesh, object.kind, "").await.unwrap_or_default();
    similar.retain(|known| nearest_name(&object.name, [kinds::name_of(known)]).is_some());
    similar.sort_by_key(|known| kinds::name_of(known) != object.name);
    similar.truncate(MAX_SIMILAR_NAMES);
    if !similar.is_empty() {
        note(&format!("Did you mean {}?", similar.join(" or ")));
    }
    if !reason.is_empty() {
        note(&format!("note: {}", clean(reason)));
    } else if matches!(object.kind, "Secret" | "ConfigMap" | "ClusterTrustBundle" | "Pod") {
        note("meshgate may not read an object of this kind unless its configuration needs it.");
    }
}

/// The rest of a description is still useful if one part is not available. `failed` keeps the failure for the exit code.
fn or_warn<T>(part: &str, result: Result<Option<T>, Failure>, failed: &mut Option<Failure>) -> Option<T> {
    result.unwrap_or_else(|failure| {
        note(&format!("warning: the {part} are left out: {}", failure.summary()));
        *failed = Some(failure);
        None
    })
}

fn has_listeners(object: &Object) -> bool {
    matches!(object.kind, "Gateway" | "IngressClass")
}

fn is_backend(object: &Object) -> bool {
    kinds::SERVICE_KINDS.contains(&object.kind)
}

fn has_rules(object: &Object) -> bool {
    object.kind.ends_with("Route") || object.kind == "Ingress"
}

async fn gateways(mesh: &Mesh, object: &Object) -> Result<Option<Gateways>, Failure> {
    if !has_listeners(object) {
        return Ok(None);
    }
    let request = ListGatewaysRequest { namespace: object.namespace.clone() };
    let mut listed = mesh.inspect(async |mut peer| peer.list_gateways(request.clone()).await).await?;
    listed.gateways.retain(|it| object.is(&it.kind, &it.namespace, &it.name));
    Ok(Some(listed.into()))
}

/// The rules in the namespace of a route, or those that are attached to a Gateway or Service.
async fn rules(mesh: &Mesh, object: &Object) -> Result<Option<ListRoutesResponse>, Failure> {
    let mut request = ListRoutesRequest::default();
    if has_rules(object) {
        request.namespace.clone_from(&object.namespace);
    } else if has_listeners(object) || object.kind == "Service" {
        request.gateway = format!("{}/{}", object.namespace, object.name);
    } else {
        return Ok(None);
    }
    mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.list_routes(request.clone()).await).await.map(Some)
}

fn own_rules(mut listed: ListRoutesResponse, object: &Object) -> Routes {
    if has_rules(object) {
        listed.routes.retain(|it| object.is(&it.kind, &it.namespace, &it.name));
    } else {
        // A Gateway and a Service can have the same name.
        listed.routes.retain(|it| (it.gateway_kind == "Service") == (object.kind == "Service"));
    }
    listed.into()
}

async fn endpoints(mesh: &Mesh, object: &Object) -> Result<Option<Endpoints>, Failure> {
    let mut request = ListEndpointsRequest::default();
    if has_rules(object) {
        request.route = format!("{}/{}", object.namespace, object.name);
    } else if is_backend(object) {
        request.namespace.clone_from(&object.namespace);
        request.service = kinds::service_name(object.kind, &object.name);
    } else if object.kind == "Pod" {
        request.namespace.clone_from(&object.namespace);
    } else {
        return Ok(None);
    }
    let mut listed = mesh.inspect(async |mut peer| peer.list_endpoints(request.clone()).await).await?;
    if object.kind == "Pod" {
        let qualified = format!("{}/{}", object.namespace, object.name);
        listed.endpoints.retain(|it| it.pod == object.name || it.pod == qualified);
        listed.empty_backends.clear();
    }
    Ok(Some(listed.into()))
}

/// Removes the backends that only a route of another kind with this route's name uses. A peer selects endpoints by the
/// name alone.
fn remove_backends_of_namesakes(endpoints: &mut Endpoints, rules: &ListRoutesResponse, route: &Object) {
    if !has_rules(route) {
        return;
    }
    let words = |is_own: bool| {
        let named = rules.routes.iter().filter(|it| it.name == route.name && (it.kind == route.kind) == is_own);
        let texts = named.flat_map(|it| [&it.qualified_backends, &it.qualified_policies]);
        BTreeSet::from_iter(texts.flat_map(|text| text.split([' ', ',', ';', '(', ')', '='])).map(str::to_owned))
    };
    let others = &words(false) - &words(true);
    endpoints.endpoints.retain(|it| !others.contains(&kinds::backend(&it.backend)));
    endpoints.empty_backends.retain(|it| !others.contains(&kinds::backend(it)));
}

/// For a route or a Service. A peer that does not record failures counts as missing.
async fn recent_failures(mesh: &Mesh, object: &Object) -> Result<Option<ListRouteFailuresResponse>, Failure> {
    let name = format!("{}/{}", object.namespace, kinds::service_name(object.kind, &object.name));
    let fetched = match object.kind {
        _ if is_backend(object) => route_failures::fetch(mesh, "", &name).await,
        _ if has_rules(object) => route_failures::fetch(mesh, &name, "").await,
        _ => return Ok(None),
    };
    let mut response = match fetched {
        Err(Failure::Older(servers)) => {
            let older = |node| MissingNode { node, problem: "runs a version that does not record errors".to_owned() };
            let mut response = ListRouteFailuresResponse::default();
            response.missing.extend(servers.into_iter().map(older));
            response
        }
        result => result?,
    };
    response.failures.retain(|it| is_backend(object) || it.kind == object.kind);
    Ok(Some(response))
}

fn print(screen: &Screen, description: &Description) -> Result<(), Failure> {
    let object = &description.object;
    let reference = kinds::reference(&object.kind, &object.namespace, &object.name);
    let line = |name: &str, value: &str| vec![plain(format!("  {name}: {value}"))];
    let mut lines = vec![vec![plain(format!("{reference}:")), state_cell(&description.state)]];
    if !repeats_finding(description.reason.as_deref(), &description.findings) {
        lines.extend(description.reason.iter().map(|reason| line("Reason", &kinds::respell(reason))));
    }
    lines.extend(description.failures.iter().map(|failure| line("Last error", &failure.to_string())));
    lines.extend(description.findings.iter().map(|finding| line("Finding", &finding_text(finding))));
    lines.extend(description.details.iter().map(|detail| line(&detail.name, &kinds::respell(&detail.value))));
    screen.lines(&lines)?;
    print_section(screen, &reference, "Listeners", description.gateways.as_ref())?;
    print_section(screen, &reference, "Rules", description.routes.as_ref())?;
    print_section(screen, &reference, "Endpoints", description.endpoints.as_ref())?;
    print_section(screen, &reference, "Policies", Some(&description.policies))
}

fn print_section(screen: &Screen, reference: &str, title: &str, listing: Option<&impl Listing>) -> Result<(), Failure> {
    let Some(listing) = listing else { return Ok(()) };
    let mut view = listing.view(screen);
    if view.rows.is_empty() {
        return Ok(());
    }
    for row in view.rows {
        view.table.push(row.cells);
    }
    screen.write(&format!("\n{title}:\n"))?;
    screen.table(&view.table)?;
    // The object's own findings stand above.
    let own = format!("{reference}: ");
    view.notes.iter().filter(|text| !text.starts_with(&own)).for_each(|text| note(text));
    MissingReporter::default().report(listing.missing());
    Ok(())
}
