//! Checks that clients can reach the Gateways: their classes, addresses, load balancers and listening sockets.

use std::collections::BTreeMap;

use meshgate_core::compile::{GATEWAY_CONTROLLER, INGRESS_CONTROLLER};
use meshgate_core::object::ObjectKind;
use meshgate_proto::admin::ListGatewaysRequest;
use serde_json::Value;

use super::cluster::{self, Cluster, MANAGED, explanation, is_true, items, name, reference, text};
use super::peer::{Peer, with_deadline};
use super::report::{self, Check, Status};
use super::watch_scope;
use super::workloads::{self, RECONCILER, Workloads};
use crate::kubectl::Error;
use crate::{human, kinds};

/// Nodes that are named in one detail.
const NAMED_NODES: usize = 3;
const BIND_ADVICE: &str = "If the address is in use, find the program on that node with `ss -lntup` and stop it, or \
    change the listener's port. For a port below 1024, add the component low-ports or set lowPorts.enabled in the chart.";

pub(super) async fn in_cluster(cluster: &Cluster, workloads: &Workloads) -> [Check; 3] {
    let (mut gateway_classes, mut ingress_classes, gateways, services) = tokio::join!(
        cluster.list(ObjectKind::GatewayClass),
        cluster.list(ObjectKind::IngressClass),
        cluster.list(ObjectKind::Gateway),
        cluster.get("services", &["--all-namespaces", MANAGED]),
    );
    if let Ok(all) = &mut gateway_classes {
        all.retain(|class| text(class, "/spec/controllerName") == GATEWAY_CONTROLLER);
    }
    if let Ok(all) = &mut ingress_classes {
        all.retain(|class| text(class, "/spec/controller") == INGRESS_CONTROLLER);
    }
    let classes = match (&gateway_classes, &ingress_classes) {
        (Ok(gateway_classes), Ok(ingress_classes)) => classes(gateway_classes, ingress_classes),
        (Err(error), _) | (_, Err(error)) => Check::new(report::CLASSES).unreadable(error),
    };
    let served =
        workloads::of_part(workloads.as_deref().unwrap_or_default(), RECONCILER).find_map(watch_scope::namespaces);
    let addresses = match (&gateway_classes, &gateways) {
        (Ok(gateway_classes), Ok(gateways)) => addresses(gateway_classes, gateways, served.as_deref()),
        (Err(error), _) | (_, Err(error)) => Check::new(report::ADDRESSES).unreadable(error),
    };
    [classes, addresses, load_balancers(services)]
}

fn classes(gateway_classes: &[Value], ingress_classes: &[Value]) -> Check {
    let line = |class: &Value, kind| format!("gatewayclass/{}: {}", name(class), explanation(class, kind));
    let rejected = gateway_classes.iter().filter(|class| !is_true(class, "Accepted"));
    let unsupported = gateway_classes
        .iter()
        .filter(|class| cluster::condition(class, "SupportedVersion").is_some_and(|it| it["status"] == "False"));
    let is_empty = gateway_classes.is_empty() && ingress_classes.is_empty();
    let none = is_empty.then(|| format!("none has the controller {GATEWAY_CONTROLLER} or {INGRESS_CONTROLLER}"));
    let names = gateway_classes.iter().map(|class| format!("gatewayclass/{}", name(class)));
    let names: Vec<_> = names.chain(ingress_classes.iter().map(|it| format!("ingressclass/{}", name(it)))).collect();
    Check::new(report::CLASSES)
        .passes(format!("meshgate serves {}", names.join(", ")))
        .problem(
            Status::Warning,
            "meshgate has no GatewayClass and no IngressClass",
            Vec::from_iter(none),
            "Apply the manifests again, or run `helm upgrade`. Without a class, no Gateway or Ingress is served.",
        )
        .problem(
            Status::Failed,
            "a GatewayClass is not accepted",
            rejected.map(|class| line(class, "Accepted")).collect(),
            "Correct what the message names. If the class is still pending, read the log of the leading reconciler.",
        )
        .problem(
            Status::Warning,
            "the Gateway API release is not supported",
            unsupported.map(|class| line(class, "SupportedVersion")).collect(),
            "Upgrade meshgate, or install the CRDs that come with it.",
        )
}

fn addresses(classes: &[Value], gateways: &[Value], served: Option<&[&str]>) -> Check {
    let is_ours = |gateway: &&Value| classes.iter().any(|class| name(class) == text(gateway, "/spec/gatewayClassName"));
    let ours: Vec<&Value> = gateways.iter().filter(is_ours).collect();
    let check = Check::new(report::ADDRESSES);
    if ours.is_empty() {
        return check.skipped("meshgate has no Gateway");
    }
    let (mut without, mut unprogrammed) = (Vec::new(), Vec::new());
    let mut unlisted = Vec::new();
    for gateway in &ours {
        let line = format!("{}: {}", reference("Gateway", gateway), explanation(gateway, "Programmed"));
        if served.is_some_and(|served| !served.contains(&text(gateway, "/metadata/namespace"))) {
            unlisted.push(reference("Gateway", gateway));
        } else if items(gateway, "/status/addresses").is_empty() {
            without.push(line);
        } else if !is_true(gateway, "Programmed") {
            unprogrammed.push(line);
        }
    }
    check
        .passes(format!("each Gateway has an address and is programmed ({})", ours.len()))
        .problem(
            Status::Failed,
            format!("{} outside the reconcilers' namespaces", human::count(unlisted.len(), "Gateway")),
            unlisted,
            "Add its namespace to watchNamespaces, or delete the Gateway. Its status and Service are not kept up to date.",
        )
        .problem(
            Status::Failed,
            format!("{} without an address", human::count(without.len(), "Gateway")),
            without,
            "Check its load balancer below, and run `meshctl analyze` for a requested address that cannot be used.",
        )
        .problem(
            Status::Failed,
            format!("{} not programmed", human::count(unprogrammed.len(), "Gateway")),
            unprogrammed,
            "Read the listeners' conditions with `kubectl -n NAMESPACE describe gateway NAME`.",
        )
}

fn load_balancers(services: Result<Vec<Value>, Error>) -> Check {
    let check = Check::new(report::LOAD_BALANCERS);
    let mut services = match services {
        Ok(services) => services,
        Err(error) => return check.unreadable(error),
    };
    services.retain(|service| text(service, "/spec/type") == "LoadBalancer");
    if services.is_empty() {
        return check.skipped("meshgate has no Service of that type");
    }
    let pending = services.iter().filter(|service| items(service, "/status/loadBalancer/ingress").is_empty());
    let pending: Vec<_> =
        pending.map(|service| format!("{} has no external address", reference("Service", service))).collect();
    check.passes(format!("each LoadBalancer Service has an address ({})", services.len())).problem(
        Status::Failed,
        format!("{} pending", human::count(pending.len(), "load balancer")),
        pending,
        "Read the events in `kubectl -n NAMESPACE describe service NAME`. If the cluster has no load balancer, install \
         one such as MetalLB, or use the address mode `host` or the Service type NodePort.",
    )
}

/// Checks that every listener is bound on every node.
pub(super) async fn listeners(peer: &Peer) -> Check {
    let check = Check::new(report::LISTENERS);
    let mut response = match peer.ask(peer.inspect().list_gateways(with_deadline(ListGatewaysRequest::default()))).await
    {
        Ok(response) => response,
        Err(error) => return own_listeners(check, peer, error),
    };
    peer.retain_expected(&mut response.missing);
    let (mut total, mut unbound, mut unserved) = (0, Vec::new(), Vec::new());
    for gateway in &response.gateways {
        let parent = kinds::reference(&gateway.kind, &gateway.namespace, &gateway.name);
        for listener in &gateway.listeners {
            let subject = format!("{}, listener {} (port {})", parent, listener.name, listener.port);
            if let Some(rejection) = listener.sockets.iter().find(|socket| socket.node.is_empty()) {
                unserved.push(format!("{subject}: {}", kinds::respell(&rejection.error)));
                continue;
            }
            let mut nodes_by_error: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
            for socket in listener.sockets.iter().filter(|socket| !socket.error.is_empty()) {
                nodes_by_error.entry(&socket.error).or_default().push(&socket.node);
            }
            unbound.extend(nodes_by_error.iter().map(|(error, nodes)| format!("{subject} on {}: {error}", few(nodes))));
            if !listener.sockets.is_empty() {
                total += 1;
            } else if gateway.kind == "Gateway" && response.missing.is_empty() {
                unserved.push(subject);
            }
        }
    }
    if total == 0 && unserved.is_empty() && response.missing.is_empty() {
        return check.skipped("there are none");
    }
    check
        .passes(format!("each listener is bound on every node ({total})"))
        .problem(Status::Failed, "listeners cannot bind their ports", unbound, BIND_ADVICE)
        .problem(
            Status::Failed,
            "listeners are not open on any node",
            unserved,
            "Check that the gateways run, and that `meshctl analyze` reports no error for them.",
        )
        .without(&response.missing)
}

/// The partial result from a peer that cannot ask the others.
fn own_listeners(check: Check, peer: &Peer, error: String) -> Check {
    let node = &peer.status.node;
    let unbound = peer.status.bound.iter().filter(|socket| !socket.error.is_empty());
    let unbound = unbound
        .map(|it| format!("{}, port {} on {node}: {}", kinds::respell(&it.gateway), it.port, it.error))
        .collect();
    check.problem(Status::Failed, "listeners cannot bind their ports", unbound, BIND_ADVICE).problem(
        Status::Warning,
        format!("only the listeners of {node} were checked"),
        vec![error],
        "Run `meshctl status` against each of the other peers.",
    )
}

/// `a, b, c and 97 more`
pub(super) fn few(nodes: &[&str]) -> String {
    match nodes.split_at_checked(NAMED_NODES) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => nodes.join(", "),
    }
}
