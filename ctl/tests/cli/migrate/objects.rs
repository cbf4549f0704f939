//! The objects of an ingress-nginx installation.

use serde_json::{Value, json};

pub fn object(version: &str, kind: &str, path: &str, spec: Value) -> Value {
    let metadata = match path.split_once('/') {
        Some((namespace, name)) => json!({"namespace": namespace, "name": name}),
        None => json!({"name": path}),
    };
    let field = if kind == "ConfigMap" { "data" } else { "spec" };
    json!({"apiVersion": version, "kind": kind, "metadata": metadata, field: spec})
}

pub fn class(name: &str, controller: &str) -> Value {
    object("networking.k8s.io/v1", "IngressClass", name, json!({"controller": controller}))
}

/// A controller whose pods have the label `app: NAME`.
pub fn controller(kind: &str, path: &str, flags: &str) -> Value {
    let args = Vec::from_iter(["/nginx-ingress-controller"].into_iter().chain(flags.split_whitespace()));
    let env = json!([{"name": "POD_NAMESPACE", "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}}]);
    let pod =
        json!({"containers": [{"name": "controller", "image": "mirror.example/proxy:1", "args": args, "env": env}]});
    let labels = json!({"app": path.split_once('/').unwrap().1});
    object("apps/v1", kind, path, json!({"template": {"metadata": {"labels": labels}, "spec": pod}}))
}

pub fn service(path: &str) -> Value {
    object("v1", "Service", path, json!({"ports": [{"name": "http", "port": 80}]}))
}

/// An Ingress of the class `nginx` for the Service `web`, with annotations of ingress-nginx.
pub fn ingress(path: &str, annotations: &[(&str, &str)]) -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
    let rules = json!([{"host": format!("{}.example", path.replace('/', "-")), "http": {"paths": paths}}]);
    let mut out = object("networking.k8s.io/v1", "Ingress", path, json!({"ingressClassName": "nginx", "rules": rules}));
    for (key, value) in annotations {
        out["metadata"]["annotations"][format!("nginx.ingress.kubernetes.io/{key}")] = (*value).into();
    }
    out
}

/// The class, Deployment, ConfigMap and Service of a controller in the namespace `edge`, and then `more`.
pub fn installation(flags: &str, more: impl IntoIterator<Item = Value>) -> Vec<Value> {
    let spec = json!({
        "type": "LoadBalancer", "externalTrafficPolicy": "Local", "loadBalancerSourceRanges": ["198.51.100.0/24"],
        "selector": {"app": "nginx"}, "ports": [{"name": "http", "port": 80}, {"name": "https", "port": 443}],
    });
    let mut balancer = object("v1", "Service", "edge/nginx", spec);
    balancer["metadata"]["annotations"] = json!({
        "meta.helm.sh/release-name": "nginx", "lb.example/internal": "yes", "lb.example/timeout": "060",
    });
    let objects = [
        class("nginx", "k8s.io/ingress-nginx"),
        controller("Deployment", "edge/nginx", &format!("--configmap=$(POD_NAMESPACE)/nginx --election-id x {flags}")),
        object("v1", "ConfigMap", "edge/nginx", json!({"proxy-body-size": "8m"})),
        balancer,
    ];
    objects.into_iter().chain(more).collect()
}
