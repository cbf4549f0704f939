//! Finds the Service of a controller, and derives `spec.service` of the GatewayParameters from it.

use meshgate_core::object::ObjectKind;
use serde_json::{Map, Value, json};

use super::controller::Controller;
use super::inventory::{Inventory, entries, items, name, namespace, text};
use crate::output::migrate::Severity::{self, Error, Note, Warning};
use crate::output::migrate::Step;

/// Parts of the keys of annotations that tools keep about one Service.
const BOOKKEEPING: &str = "kubectl.kubernetes.io/ meta.helm.sh/ argocd.argoproj.io/ fluxcd.io/ kapp.k14s.io/ \
    cattle.io/ prometheus.io/ neg-status ip-allocated-from-pool service.kubernetes.io/backend-service \
    service.kubernetes.io/firewall-rule service.kubernetes.io/healthcheck -forwarding-rule kube-vip.io/vipHost";

/// Parts of the keys of annotations that claim a load balancer, an address or a DNS name. Two Services cannot share one.
const CLAIMS: &str = "external-dns. loadBalancerIPs lb-ipam-ips lbipam.cilium.io/ips eip-allocations \
    private-ipv4-addresses ipv6-addresses load-balancer-ipv4 load-balancer-ipv6 pip-name dns-label-name \
    load-balancer-ip-addresses load-balancer-name loadbalancer-name load-balancer-id loadbalancer-id \
    loadbalancer-hostname hetzner.cloud/name hetzner.cloud/hostname scw-loadbalancer-ip-ids azure-pls-name \
    load-balancer-address reserved-ips elb.id";

/// The Services that send clients to a controller, the published one first.
pub fn find<'a>(inventory: &'a Inventory, controller: &Controller) -> Vec<&'a Value> {
    let labels = &controller.workload["spec"]["template"]["metadata"]["labels"];
    let selects = |service: &&Value| {
        let mut selector = entries(&service["spec"]["selector"]).peekable();
        namespace(service) == namespace(&controller.workload)
            && selector.peek().is_some()
            && selector.all(|(key, value)| labels[key.as_str()] == *value)
    };
    // The webhook and the metrics have Services too.
    let takes_clients = |service: &&Value| {
        ["LoadBalancer", "NodePort"].contains(&text(&service["spec"]["type"]))
            || items(&service["spec"]["ports"]).iter().any(|port| port["port"] == 80)
    };
    let published = controller.named("publish-service", ObjectKind::Service).and_then(|it| inventory.get(&it));
    let others = inventory.all("Service").filter(selects).filter(takes_clients);
    published.into_iter().chain(others.filter(|other| Some(*other) != published)).collect()
}

/// `spec.service`. What cannot be reproduced is added to `steps`.
pub fn parameters(controller: &Controller, services: &[&Value], steps: &mut Vec<Step>) -> Value {
    let mut out = json!({"name": controller.new_class, "keepWithoutIngresses": true});
    let pod = &controller.workload["spec"]["template"]["spec"];
    let mut ports = items(&pod["containers"]).iter().flat_map(|container| items(&container["ports"]));
    if pod["hostNetwork"] == true || ports.any(|port| port["hostPort"].is_number()) {
        let message = "the controller listens on ports of the nodes, and the new class gets a Service. To take over \
                       those ports, stop ingress-nginx and use meshgate's address mode `host`";
        steps.push(Step::new(Warning, "hostNetwork or hostPort", message));
    }
    let Some((service, others)) = services.split_first() else {
        let message = "the controller's Service was not found, so the new class gets a load balancer that admits all \
                       clients; check spec.service in the GatewayParameters";
        steps.push(Step::new(Warning, "", message));
        return out;
    };
    let subject = |service: &Value| format!("Service {}/{}", namespace(service), name(service));
    for other in others {
        let message =
            "also leads to the controller, but a class has only one Service; move its clients to the new address";
        steps.push(Step::new(Warning, subject(other), message));
    }
    let spec = &service["spec"];
    let kind = spec["type"].as_str().unwrap_or("ClusterIP");
    out["type"] = kind.into();
    if kind != "ClusterIP" {
        out["externalTrafficPolicy"] = spec["externalTrafficPolicy"].as_str().unwrap_or("Cluster").into();
    }
    for field in ["loadBalancerClass", "loadBalancerSourceRanges"] {
        if kind == "LoadBalancer" && !spec[field].is_null() {
            out[field] = spec[field].clone();
        }
    }
    let mut claims: Vec<&str> =
        ["loadBalancerIP", "externalIPs"].into_iter().filter(|it| !spec[*it].is_null()).collect();
    let mut annotations = Map::new();
    for (key, value) in entries(&service["metadata"]["annotations"]) {
        let is_among = |parts: &str| parts.split_whitespace().any(|part| key.contains(part));
        if is_among(CLAIMS) {
            claims.push(key);
        } else if !is_among(BOOKKEEPING) {
            annotations.insert(key.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned).into());
        }
    }
    if !annotations.is_empty() {
        out["annotations"] = annotations.into();
    }
    let mut step = |severity, field: &str, message: &str| {
        steps.push(Step::new(severity, format!("{} {field}", subject(service)), message));
    };
    for claim in claims {
        step(
            Warning,
            claim,
            "is not copied, because two Services cannot share an address or name; move it when you switch",
        );
    }
    check_ports(spec, step);
    out
}

/// A step for each port that the new Service opens and `service`, the controller's, does not.
pub fn opened_ports(inventory: &Inventory, controller: &Controller, service: &Value) -> Vec<Step> {
    let ports = items(&service["spec"]["ports"]);
    let has = |protocol: &str, number: u16, name: Option<&str>| {
        let mut same = ports.iter().filter(|port| port["protocol"].as_str().unwrap_or("TCP") == protocol);
        same.any(|port| {
            port["port"] == number || port["targetPort"] == number || name.is_some_and(|name| port["name"] == name)
        })
    };
    let step = |severity, protocol: &str, number: u16, advice: &str| {
        let message = format!("has no {protocol} port {number}, but the new Service opens it; {advice}");
        Step::new(severity, format!("Service {}/{} spec.ports", namespace(service), name(service)), message)
    };
    let web = [(80, "http"), (443, "https")].into_iter().filter(|(number, name)| !has("TCP", *number, Some(name)));
    let mut steps =
        Vec::from_iter(web.map(|(number, _)| step(Warning, "TCP", number, "block it if clients must not use it")));
    for (flag, protocol) in [("tcp-services-configmap", "TCP"), ("udp-services-configmap", "UDP")] {
        let map = controller.named(flag, ObjectKind::ConfigMap).and_then(|map| inventory.get(&map));
        let mapped = map.into_iter().flat_map(|map| entries(&map["data"])).filter_map(|(port, _)| port.parse().ok());
        let advice = format!("if it must stay closed, remove it from the ConfigMap of --{flag}");
        let closed = mapped.filter(|number| !has(protocol, *number, None));
        steps.extend(closed.map(|number| step(Error, protocol, number, &advice)));
    }
    steps
}

/// Whether the load balancer of a controller's Service terminates TLS, and sends plain HTTP.
pub fn is_tls_offloaded(service: &Value) -> bool {
    let is_plain = |port: &Value| port["targetPort"] == "http" || port["targetPort"] == 80;
    items(&service["spec"]["ports"]).iter().any(|port| port["port"] == 443 && is_plain(port))
}

/// Reports the ports that the new Service does not reproduce.
fn check_ports(spec: &Value, mut step: impl FnMut(Severity, &str, &str)) {
    if spec["type"] == "NodePort" {
        step(Note, "spec.ports", "the new Service gets other node ports; update whatever connects to them");
    }
    for port in items(&spec["ports"]) {
        if port["port"] == 80 && port["targetPort"] == "tohttps" {
            let message = "port 80 leads to a server in http-snippet that redirects to HTTPS; set force-ssl-redirect in \
                           the class's ConfigMap instead, or plain HTTP is served";
            step(Error, "spec.ports", message);
        }
        if [("http", 80), ("https", 443)].iter().any(|(name, number)| port["name"] == *name && port["port"] != *number)
        {
            step(Warning, "spec.ports", "the new Service has the ports 80 and 443; update clients that use others");
        }
    }
}
