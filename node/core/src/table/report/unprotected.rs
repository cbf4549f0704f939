//! Finds the ways around a restriction that only a look at all routes of a Service shows, for `meshctl analyze`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use http::{HeaderMap, Method};

use super::backend_paths::Placement;
use super::denied_requests::{DeniedRequest, OUTSIDER, headers_that_meet};
use crate::admission::ExemptionQuery;
use crate::misleading;
use crate::object::{ObjectKind, ObjectRef};
use crate::snapshot::{ClientValidationMode, Filter, Frontend, InspectedRequest, Key, Kind, MeshMode, PathMatch};
use crate::table::applied::Source;
use crate::table::{Action, Table};

/// The most protected matches of one Service's port that are compared with its open ones.
const MAX_COMPARED: usize = 256;
/// The most Services of one pod whose protected matches are compared with those of the others.
const MAX_SHARING: usize = 32;

/// A restriction that does not work as it seems to, with the object to correct.
pub(crate) struct Bypass {
    pub kind: BypassKind,
    pub object: ObjectRef,
    pub field: String,
    pub message: String,
}

impl Bypass {
    /// A finding for a field of a route or policy. Returns `None` if no object stands for the key.
    pub(super) fn at(key: &Key, kind: BypassKind, field: String, message: String) -> Option<Bypass> {
        Some(Bypass { kind, object: object_of(key)?, field, message })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BypassKind {
    Path,
    IdentityHeader,
    PodAddress,
    /// An AuthorizationPolicy selects no pod.
    NoPod,
    /// A DENY names a port on which its target gets no traffic.
    WrongPort,
    /// Nothing verifies the claims that a policy requires. It admits nobody.
    NoClaims,
    /// Something reads an identity header that is not verified.
    UnverifiedHeader,
    /// Clients that each feature would admit are refused.
    LockedOut,
    /// One ALLOW rule allows what another leaves out.
    CancelledException,
    /// No rule has a standby that a policy names.
    UnknownStandby,
}

/// The matches that lead to one port of a Service.
#[derive(Default)]
struct Approaches<'p, 't> {
    /// Those with a restriction, by the path that the Service gets.
    protected: BTreeMap<String, &'p Placement<'t>>,
    /// The identity headers, each with a match that sets it.
    identities: BTreeMap<String, &'p Placement<'t>>,
    /// Examples of the requests that AuthorizationPolicies of Gateways refuse.
    denied: Vec<DeniedRequest<'p, 't>>,
    /// Those on Gateways. The clients of a Service are in the cluster, and policies for pods decide about them.
    at_edge: Vec<&'p Placement<'t>>,
}

/// A Service and one of its ports.
type Port<'t> = (&'t Key, u16);

/// A port of a pod that a Service of this namespace lists.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PodPort<'t> {
    namespace: &'t str,
    address: SocketAddr,
}

impl Table {
    /// At most one of each kind for each rule.
    pub(crate) fn bypasses(&self) -> Vec<Bypass> {
        let mut found = self.pods_that_are_not_strict();
        let placements = self.placements();
        found.extend(self.ineffective_policies(&placements));
        found.extend(super::standbys::unknown_standbys(&placements));
        found.extend(self.redirects_without_route(&placements));
        let mut by_port: BTreeMap<Port<'_>, Approaches<'_, '_>> = BTreeMap::new();
        let placements = Vec::from_iter(
            placements.iter().filter(|it| !it.action().broken && !it.candidate.rule.route.kind.is_layer4()),
        );
        found.extend(self.unverified_headers(&placements));
        let named = placements.iter().filter_map(|it| it.named_host()).collect();
        for &placement in &placements {
            found.extend(placement.unverified_claims());
            found.extend(placement.surprising_exemptions(&named));
            found.extend(placement.misleading_path());
            let denied =
                if placement.gateway.kind == Kind::Gateway { self.denied_requests(placement) } else { Vec::new() };
            for destination in placement.destinations() {
                let approaches = by_port.entry(destination).or_default();
                if placement.action().selects_clients() || self.is_restricted_by_listener(placement) {
                    approaches.protected.extend(placement.backend_path().map(|path| (path, placement)));
                }
                approaches.identities.extend(self.identity_headers_of(placement).map(|name| (name, placement)));
                denied.iter().for_each(|request| request.add_to(&mut approaches.denied));
                approaches.at_edge.extend((placement.gateway.kind == Kind::Gateway).then_some(placement));
            }
        }
        found.extend(self.compare_approaches(&by_port));
        let mut seen = BTreeSet::new();
        found.retain(|it| seen.insert((it.kind, it.object.clone(), it.field.clone())));
        found
    }

    /// Compares each match on a Gateway with the other matches that lead to its pods.
    fn compare_approaches<'t>(&'t self, by_port: &BTreeMap<Port<'t>, Approaches<'_, 't>>) -> Vec<Bypass> {
        let mut found = Vec::new();
        // Several Services can select the same pods.
        let mut guarded: BTreeMap<PodPort<'_>, Vec<Port<'_>>> = BTreeMap::new();
        let mut restricted = Vec::from_iter(
            by_port
                .iter()
                .filter(|(_, it)| !it.protected.is_empty() || !it.identities.is_empty() || !it.denied.is_empty()),
        );
        // Those with identity headers come first, because they matter to restricted rules too.
        restricted.sort_by_key(|(_, it)| it.identities.is_empty());
        for (port, _) in restricted {
            self.pod_ports(*port).for_each(|pod| guarded.entry(pod).or_default().push(*port));
        }
        for (port, approaches) in by_port {
            let sharing = Vec::from_iter(self.pod_ports(*port).filter_map(|pod| guarded.get(&pod)));
            let others = BTreeSet::from_iter(
                sharing.iter().flat_map(|all| all.iter().take(MAX_SHARING)).filter(|it| *it != port),
            );
            let compared = || [port].into_iter().chain(others.iter().copied()).map(|it| (it.0, &by_port[it]));
            let left_out = || sharing.iter().filter_map(|all| all.get(MAX_SHARING)).map(|it| &by_port[it]);
            let incomplete = || {
                format!(
                    "this rule was compared with only {MAX_SHARING} of the protected Services that share the pods of {}",
                    port.0
                )
            };
            for open in &approaches.at_edge {
                found.extend(compared().find_map(|(service, theirs)| self.unprotected_path(service, open, theirs)));
                found.extend(compared().find_map(|(service, theirs)| self.forgeable_header(service, open, theirs)));
                found.extend(
                    compared().find_map(|(service, theirs)| self.way_around_denial(service, open, &theirs.denied)),
                );
                if left_out().next().is_some() && self.is_open(open) {
                    found.extend(open.bypass(BypassKind::Path, incomplete()));
                } else if left_out().any(|it| !it.identities.is_empty()) {
                    found.extend(open.bypass(BypassKind::IdentityHeader, incomplete()));
                }
            }
        }
        found
    }

    /// An endpoint that is no pod may be a proxy, which serves unrelated applications.
    fn pod_ports<'t>(&'t self, (service, port): Port<'t>) -> impl Iterator<Item = PodPort<'t>> {
        self.services.pod_addresses(service, port).map(|address| PodPort { namespace: &service.namespace, address })
    }

    /// Whether a client without credentials gets through a match.
    fn is_open(&self, placement: &Placement<'_>) -> bool {
        !self.is_restricted_by_listener(placement)
            && placement.admits_anyone("GET", placement.backend_path().as_deref().unwrap_or("/"))
            && self.lets_enter(placement, None, &placement.shortest_path())
    }

    fn unprotected_path(&self, service: &Key, open: &Placement<'_>, approaches: &Approaches<'_, '_>) -> Option<Bypass> {
        if approaches.protected.is_empty() || self.is_restricted_by_listener(open) {
            return None;
        }
        let own = open.backend_path();
        let only_method = open.candidate.compiled().conditions.as_ref().and_then(|it| it.method.as_ref());
        let mut probes = approaches.protected.iter().take(MAX_COMPARED).flat_map(|(path, protected)| {
            // A policy that exempts reading still protects the other methods.
            let mut exemptions = protected.action().sources().flat_map(|it| &it.details.access.exemptions);
            let other =
                exemptions.any(|it| !it.methods.is_empty()).then(|| only_method.map_or("DELETE", Method::as_str));
            ["GET"].into_iter().chain(other).map(move |probe| (probe, path, protected))
        });
        let found = probes.find_map(|(probe, path, protected)| {
            let is_protected = |path: &&String| {
                (!protected.admits_anyone(probe, path) || self.is_restricted_by_listener(protected))
                    && (protected.leads_to(path) || protected.yields_to(open, path))
            };
            let method = protected.candidate.compiled().conditions.as_ref().and_then(|it| it.method.as_ref());
            let is_open = |path: &&String| {
                open.admits_anyone(probe, path)
                    && open.client_paths(path).iter().any(|it| self.lets_enter(open, method, it))
            };
            let call = protected.common_call(open);
            let common = [path].into_iter().chain(&own).chain(&call).filter(is_open).find(is_protected)?.clone();
            Some((probe, common, protected))
        });
        let message = match found {
            Some((probe, path, protected)) if protected.admits_anyone(probe, &path) => format!(
                "the listener {} of {} protects {path} of {service}, but this rule leads there without a restriction, through \
                 the listener {} of {}",
                protected.listener.listener.name, protected.gateway, open.listener.listener.name, open.gateway
            ),
            Some((_, path, protected)) => format!(
                "{} protects {path} of {service}, but this rule leads there without a restriction, on the host {}",
                protected.candidate.rule.route, open.host
            ),
            None if approaches.protected.len() > MAX_COMPARED && self.is_open(open) => format!(
                "this rule leads to {service} without a restriction, and was compared with only {MAX_COMPARED} of its {} \
                 protected paths",
                approaches.protected.len()
            ),
            None => return None,
        };
        open.bypass(BypassKind::Path, message)
    }

    /// Whether a match's listener keeps out a client from anywhere that has no credentials.
    pub(super) fn is_restricted_by_listener(&self, placement: &Placement<'_>) -> bool {
        let clients = placement.listener.listener.clients.as_ref();
        clients.is_some_and(|it| it.mode == ClientValidationMode::AllowValidOnly || it.trust.is_empty())
            || self.listener_actions(placement).any(|action| action.own_filters().any(restricts))
    }

    /// Whether the AuthorizationPolicies of a match's Gateway allow a path. Without a method, any will do.
    fn lets_enter(&self, placement: &Placement<'_>, method: Option<&Method>, path: &str) -> bool {
        let permission = self.authorize_client(placement.gateway, placement.listener.listener.port, OUTSIDER);
        let conditions = permission.conditions();
        let listed = conditions.iter().flat_map(|(http, _)| http.methods.iter().chain(&http.not_methods));
        let methods = listed.map(String::as_str).chain(["GET", "POST"]);
        let listed = conditions.iter().flat_map(|(http, _)| [&http.hosts, &http.not_hosts]);
        let hosts = Vec::from_iter(listed.flat_map(|it| placement.hosts_among(it)).chain([placement.sample_host()]));
        // A client can send the headers that an ALLOW asks for, or that exempt it from a DENY.
        let named =
            conditions.iter().flat_map(|(http, _)| [&http.headers, &http.not_headers]).filter(|it| !it.is_empty());
        named.map(|it| headers_that_meet(it)).chain([HeaderMap::new()]).any(|headers| {
            let mut requests = methods
                .clone()
                .map(|any| InspectedRequest::new(method.map_or(any, Method::as_str), path, Some(&headers)));
            requests.any(|request| {
                hosts.iter().any(|host| permission.of_request(request.with_host(Some(host))).denial.is_none())
            })
        })
    }

    /// The lower-case names of the headers in which a match tells its backend who the client is.
    pub(super) fn identity_headers_of<'a>(&'a self, placement: &'a Placement<'_>) -> impl Iterator<Item = String> {
        self.listener_actions(placement)
            .chain([placement.action()])
            .flat_map(Action::identity_headers)
            .map(str::to_ascii_lowercase)
    }

    fn forgeable_header(&self, service: &Key, open: &Placement<'_>, approaches: &Approaches<'_, '_>) -> Option<Bypass> {
        if approaches.identities.is_empty() {
            return None;
        }
        let mut controlled: BTreeSet<String> = self.identity_headers_of(open).collect();
        for filter in self.listener_actions(open).chain([open.action()]).flat_map(Action::own_filters) {
            if let Filter::RequestHeaders(modifier) = filter {
                let names = modifier.remove.iter().chain(modifier.set.iter().map(|(name, _)| name));
                controlled.extend(names.map(|name| name.to_ascii_lowercase()));
            }
        }
        let (name, setter) = approaches.identities.iter().find(|(name, _)| !controlled.contains(*name))?;
        let message = format!(
            "{} tells {service} who the client is in the header {name}, but this rule passes on a client's own {name}",
            setter.candidate.rule.route
        );
        open.bypass(BypassKind::IdentityHeader, message)
    }

    fn pods_that_are_not_strict(&self) -> Vec<Bypass> {
        let mut found = Vec::new();
        for (key, route) in self.restricted_pods.routes.iter().collect::<BTreeMap<_, _>>() {
            let frontends = route.restricted_service_rules().filter(|(_, action)| !action.broken).map(|(port, _)| port);
            for (frontend, port) in frontends.collect::<BTreeSet<_>>() {
                let Some(parent) = Frontend::of(&frontend) else { continue };
                let mut pods = self.pods_restricted_by(&frontend, port);
                let service = Key::new(Kind::Service, parent.namespace, parent.service);
                pods.extend(self.services.addresses(&service, port).into_iter().map(|(address, _)| address.ip()));
                let open = pods.iter().filter(|address| self.mesh_mode(**address) != MeshMode::Strict).count();
                let message = format!(
                    "{open} of the {} pod addresses behind port {port} of {service} are not strict, so a client outside the mesh \
                     can reach them without this route's restrictions",
                    pods.len()
                );
                let object = object_of(key).filter(|_| open > 0);
                let field = "spec.parentRefs".to_owned();
                found.extend(object.map(|object| Bypass { kind: BypassKind::PodAddress, object, field, message }));
            }
        }
        found
    }
}

impl Placement<'_> {
    pub(super) fn bypass(&self, kind: BypassKind, message: String) -> Option<Bypass> {
        let rule = &self.candidate.rule;
        let field =
            if rule.route.kind == Kind::Ingress { "spec".to_owned() } else { format!("spec.rules[{}]", rule.number) };
        Bypass::at(&rule.route, kind, field, message)
    }

    /// Whether a client from anywhere gets to a path without credentials.
    pub(super) fn admits_anyone(&self, method: &str, path: &str) -> bool {
        let is_open = |source: &Source| {
            let access = &source.details.access;
            let host = &self.sample_host();
            let query = ExemptionQuery { host, method, overrides: &[], route: self.specificity };
            let exempts = |path: &str| access.exempts(source.applied.scope, query, path);
            // An exemption must cover a request both before and after its rewrite.
            let is_exempt = || {
                let sent = self.client_paths(path);
                sent.is_empty() || sent.iter().any(|path| exempts(path))
            };
            access.claims.is_empty() && !source.applied.policy.filters.iter().any(restricts)
                || exempts(path) && is_exempt()
        };
        !self.action().own_filters().any(restricts) && self.action().sources().all(is_open)
    }

    fn misleading_path(&self) -> Option<Bypass> {
        let (PathMatch::Exact(path) | PathMatch::Prefix(path) | PathMatch::TextPrefix(path)) =
            &self.candidate.compiled().path
        else {
            return None;
        };
        if !self.action().selects_clients() {
            return None;
        }
        let Some((start, _)) = path.split_once('*') else {
            let written = path.replace("%7B", "{").replace("%7D", "}").replace("%3F", "?");
            let message =
                format!("the restriction covers less than it seems to: {written} {}", misleading::path(&written)?);
            return self.bypass(BypassKind::Path, message);
        };
        let start = start.trim_end_matches('.');
        let message = format!(
            "the * in {path} is no wildcard, so the restriction does not cover the paths below {start}; use that as a prefix"
        );
        self.bypass(BypassKind::Path, message)
    }
}

/// Whether a filter keeps out a client from anywhere that has no credentials.
fn restricts(filter: &Filter) -> bool {
    match filter {
        Filter::Jwt(jwt) => !jwt.optional,
        Filter::Clients(ranges) => !ranges.allow.is_empty(),
        other => other.selects_clients(),
    }
}

pub(super) fn object_of(route: &Key) -> Option<ObjectRef> {
    let kind = ObjectKind::ALL.iter().find(|kind| kind.name() == route.kind.name())?;
    // The default backend of a class is its operator's choice.
    (!route.namespace.is_empty()).then(|| ObjectRef::new(*kind, &route.namespace, &route.name))
}
