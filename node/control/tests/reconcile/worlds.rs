//! Small installations in which a restriction keeps clients from `/admin` of the Service `shop/vault`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

pub const VAULT_POD: &str = "10.1.0.1";
pub const CLIENT_POD: &str = "10.1.0.9";
/// The node `b` has this label. Clients reach only the node `a`.
pub const OFFICE_LABEL: &str = "node-restriction.kubernetes.io/office";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Entrance {
    Gateway,
    Ingress,
    Mesh,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Restriction {
    Addresses,
    Password,
    ApiKey,
    Token,
    Login,
    ExternalAuth,
    AnyOf,
    /// A client certificate, which only the Gateway or an annotation can require.
    Certificate,
    Authorization(Condition),
    /// A NetworkPolicy of the pod, which the GatewayParameters apply to the Gateway.
    NetworkPolicy,
    /// The GatewayParameters keep the Gateway off the node that the client can reach.
    NodeSelector,
}

/// The action of an AuthorizationPolicy, and what its rule tests.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Condition {
    AllowPaths,
    AllowNotPaths,
    AllowHeaders,
    DenyPaths,
    DenyNotPaths,
    DenyNotHeaders,
    DenyNotSources,
}

/// How the restriction is attached.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Level {
    ClassDefault,
    GatewayDefault,
    Gateway,
    Listener,
    Route,
    Rule,
    Selector,
    ExtensionRef,
    /// An annotation of the Ingress, or the `ExternalAuth` filter of the rule.
    Inline,
    /// An AuthorizationPolicy of the Gateway.
    GatewayPolicy,
    /// An AuthorizationPolicy of the pod.
    PodPolicy,
}

#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub entrance: Entrance,
    pub restriction: Restriction,
    pub level: Level,
}

/// Every combination that can be declared.
pub fn shapes() -> Vec<Shape> {
    use Condition::*;
    use Level::*;
    use Restriction::*;
    let levels: [(Entrance, &[Level]); 3] = [
        (Entrance::Gateway, &[ClassDefault, GatewayDefault, Gateway, Listener, Route, Rule, Selector, ExtensionRef]),
        (Entrance::Ingress, &[ClassDefault, Route, Selector]),
        (Entrance::Mesh, &[Route, Rule, Selector, ExtensionRef]),
    ];
    let mut all = Vec::new();
    for (entrance, levels) in levels {
        for restriction in [Addresses, Password, ApiKey, Token, Login, ExternalAuth, AnyOf] {
            let has_annotation = entrance == Entrance::Ingress && matches!(restriction, Addresses | Password);
            let inline = (has_annotation || restriction == ExternalAuth).then_some(&Inline);
            all.extend(levels.iter().chain(inline).map(|&level| Shape { entrance, restriction, level }));
        }
    }
    for condition in [AllowPaths, AllowNotPaths, AllowHeaders, DenyPaths, DenyNotPaths, DenyNotHeaders, DenyNotSources]
    {
        let restriction = Authorization(condition);
        all.extend(levels.map(|(entrance, _)| Shape { entrance, restriction, level: PodPolicy }));
        if condition != DenyNotSources {
            all.push(Shape { entrance: Entrance::Gateway, restriction, level: GatewayPolicy });
        }
    }
    for (entrance, level) in
        [(Entrance::Gateway, ClassDefault), (Entrance::Gateway, GatewayDefault), (Entrance::Ingress, ClassDefault)]
    {
        all.extend([NetworkPolicy, NodeSelector].map(|restriction| Shape { entrance, restriction, level }));
    }
    let with_certificate = |entrance| Shape { entrance, restriction: Certificate, level: Inline };
    all.extend([Entrance::Gateway, Entrance::Ingress].map(with_certificate));
    all
}

/// Manifests by the name of their file.
pub type Objects = BTreeMap<&'static str, Value>;

pub fn object(kind: &str, namespace: &str, name: &str, spec: Value) -> Value {
    let version = match kind {
        "Service" | "Pod" | "Secret" | "ConfigMap" | "Namespace" => "v1",
        "EndpointSlice" => "discovery.k8s.io/v1",
        "Ingress" | "IngressClass" | "NetworkPolicy" => "networking.k8s.io/v1",
        "GatewayParameters" | "RoutePolicy" | "AuthorizationPolicy" => "meshgate.dev/v1alpha1",
        _ => "gateway.networking.k8s.io/v1",
    };
    let mut object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}});
    if !namespace.is_empty() {
        object["metadata"]["namespace"] = namespace.into();
    }
    if matches!(kind, "Secret" | "ConfigMap" | "EndpointSlice") {
        object.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    } else {
        object["spec"] = spec;
    }
    object
}

pub fn service(namespace: &str, name: &str, cluster_ip: &str) -> Value {
    let ports = json!([{"port": 80, "targetPort": 3000, "appProtocol": "http"}]);
    object("Service", namespace, name, json!({"clusterIP": cluster_ip, "selector": {"app": name}, "ports": ports}))
}

pub fn slice(namespace: &str, name: &str, address: &str) -> Value {
    let endpoints = json!([{"addresses": [address], "nodeName": "a"}]);
    let fields = json!({"addressType": "IPv4", "ports": [{"port": 3000}], "endpoints": endpoints});
    let mut slice = object("EndpointSlice", namespace, name, fields);
    slice["metadata"]["labels"] = json!({"kubernetes.io/service-name": name});
    slice
}

fn pod(namespace: &str, name: &str, address: &str) -> Value {
    let mut pod = object("Pod", namespace, name, json!({"nodeName": "a", "serviceAccountName": name}));
    pod["metadata"]["labels"] = json!({"app": name});
    pod["status"] = json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]});
    pod
}

/// Its Services have implicit routes.
pub fn namespace(name: &str, mode: &str) -> Value {
    let mut namespace = object("Namespace", "", name, json!({}));
    namespace["metadata"]["labels"] = json!({"meshgate.dev/mesh": mode, "meshgate.dev/http": "enabled"});
    namespace
}

pub fn ingress(namespace: &str, name: &str, path: &str, service: &str) -> Value {
    let backend = json!({"service": {"name": service, "port": {"number": 80}}});
    let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend}]);
    let rules = json!([{"host": "shop.test", "http": {"paths": paths}}]);
    object("Ingress", namespace, name, json!({"ingressClassName": "office", "rules": rules}))
}

impl Shape {
    /// A route with one rule to the Service, on this entrance.
    pub fn route(self, namespace: &str, name: &str, path: &str) -> Value {
        let parent = match self.entrance {
            Entrance::Ingress => return ingress(namespace, name, path, "vault"),
            Entrance::Gateway => json!({"namespace": "shop", "name": "web"}),
            Entrance::Mesh => json!({"group": "", "kind": "Service", "namespace": "shop", "name": "vault"}),
        };
        let backend = json!({"namespace": "shop", "name": "vault", "port": 80});
        let matches = json!([{"path": {"type": "PathPrefix", "value": path}}]);
        let rule = json!({"name": name, "matches": matches, "backendRefs": [backend]});
        let mut route = object("HTTPRoute", namespace, name, json!({"parentRefs": [parent], "rules": [rule]}));
        if self.entrance == Entrance::Gateway {
            route["spec"]["hostnames"] = json!(["shop.test"]);
        }
        route
    }

    /// With a public route to the rest of the Service, unless the restriction covers that too.
    pub fn objects(self) -> Objects {
        let password = json!({"stringData": {"auth": "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="}});
        let mut objects = Objects::from([
            ("namespace", namespace("shop", "strict")),
            ("client-namespace", namespace("other", "permissive")),
            ("pod", pod("shop", "vault", VAULT_POD)),
            ("client", pod("other", "client", CLIENT_POD)),
            ("service", service("shop", "vault", "10.96.0.1")),
            ("slice", slice("shop", "vault", VAULT_POD)),
            ("checker", service("shop", "checker", "10.96.0.2")),
            ("checker-slice", slice("shop", "checker", "10.1.0.2")),
            ("users", object("Secret", "shop", "users", password)),
            ("keys", object("Secret", "shop", "keys", json!({"stringData": {"till": "0123456789abcdef0123"}}))),
            ("public", self.route("shop", "public", "/")),
            ("protected", self.route("shop", "admin", "/admin")),
        ]);
        match self.entrance {
            Entrance::Gateway => {
                let class = json!({"controllerName": "meshgate.dev/gateway-controller"});
                let from_all = json!({"namespaces": {"from": "All"}});
                let listener = json!({"name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": from_all});
                let gateway = json!({"gatewayClassName": "office", "listeners": [listener]});
                objects.insert("class", object("GatewayClass", "", "office", class));
                objects.insert("gateway", object("Gateway", "shop", "web", gateway));
            }
            Entrance::Ingress => {
                let class = json!({"controller": "meshgate.dev/ingress-controller"});
                objects.insert("class", object("IngressClass", "", "office", class));
            }
            Entrance::Mesh => {
                objects.insert("second", service("shop", "second", "10.96.0.4"));
                objects.insert("second-slice", slice("shop", "second", VAULT_POD));
            }
        }
        match self.restriction {
            Restriction::Certificate => self.require_certificate(&mut objects),
            Restriction::NetworkPolicy => {
                let ingress = json!([{"from": [{"namespaceSelector": {"matchLabels": {"team": "staff"}}}]}]);
                let spec = json!({"podSelector": {}, "policyTypes": ["Ingress"], "ingress": ingress});
                objects.insert("isolation", object("NetworkPolicy", "shop", "staff", spec));
                self.add_parameters(self.restriction.spec(), &mut objects);
            }
            Restriction::NodeSelector => self.add_parameters(self.restriction.spec(), &mut objects),
            _ => self.attach(&mut objects),
        }
        objects
    }

    /// The files without which nothing says that `/admin` is protected.
    pub fn declaring_files(self) -> &'static [&'static str] {
        match self.level {
            // These policies select pods, and only a pod's object has its labels.
            _ if self.restriction == Restriction::NetworkPolicy => &["isolation", "pod"],
            Level::PodPolicy => &["policy", "pod"],
            Level::ClassDefault | Level::GatewayDefault => &[],
            Level::Gateway | Level::Listener | Level::GatewayPolicy => &["policy"],
            Level::Route | Level::Rule | Level::Selector => &["policy", "protected"],
            Level::ExtensionRef | Level::Inline => &["protected"],
        }
    }

    fn attach(self, objects: &mut Objects) {
        let mut spec = self.restriction.spec();
        let route_kind = if self.entrance == Entrance::Ingress { "Ingress" } else { "HTTPRoute" };
        let protected = objects.get_mut("protected").unwrap();
        match self.level {
            Level::ClassDefault | Level::GatewayDefault => {
                self.add_parameters(json!({"defaultPolicy": {"name": "staff"}}), objects)
            }
            Level::Gateway | Level::GatewayPolicy => spec["targetRefs"] = json!([{"kind": "Gateway", "name": "web"}]),
            Level::Listener => spec["targetRefs"] = json!([{"kind": "Gateway", "name": "web", "sectionName": "http"}]),
            Level::Route => spec["targetRefs"] = json!([{"kind": route_kind, "name": "admin"}]),
            Level::Rule => spec["targetRefs"] = json!([{"kind": route_kind, "name": "admin", "sectionName": "admin"}]),
            Level::Selector => {
                protected["metadata"]["labels"] = json!({"access": "staff"});
                spec["targetSelectors"] = json!([{"kind": route_kind, "matchLabels": {"access": "staff"}}]);
            }
            Level::ExtensionRef => {
                let reference = json!({"group": "meshgate.dev", "kind": "RoutePolicy", "name": "staff"});
                protected["spec"]["rules"][0]["filters"] = json!([{"type": "ExtensionRef", "extensionRef": reference}]);
            }
            Level::PodPolicy => {
                spec["targetRefs"] = json!([{"kind": "Pod", "selector": {"matchLabels": {"app": "vault"}}}]);
            }
            Level::Inline if self.entrance == Entrance::Ingress => {
                return protected["metadata"]["annotations"] = self.restriction.annotations();
            }
            Level::Inline => {
                let auth = json!({"protocol": "HTTP", "http": {}, "backendRef": {"name": "checker", "port": 80}});
                return protected["spec"]["rules"][0]["filters"] =
                    json!([{"type": "ExternalAuth", "externalAuth": auth}]);
            }
        }
        let kind = if matches!(self.restriction, Restriction::Authorization(_)) {
            "AuthorizationPolicy"
        } else {
            "RoutePolicy"
        };
        objects.insert("policy", object(kind, "shop", "staff", spec));
    }

    fn require_certificate(self, objects: &mut Objects) {
        let pair = rcgen::generate_simple_self_signed(["shop.test".to_owned()]).unwrap();
        let data = json!({"tls.crt": pair.cert.pem(), "tls.key": pair.signing_key.serialize_pem()});
        let server = json!({"type": "kubernetes.io/tls", "stringData": data});
        objects.insert("certificate", object("Secret", "shop", "server", server));
        let bundle = json!({"ca.crt": pair.cert.pem()});
        if self.entrance == Entrance::Ingress {
            objects.insert("ca", object("Secret", "shop", "ca", json!({"stringData": bundle})));
            let protected = objects.get_mut("protected").unwrap();
            protected["spec"]["tls"] = json!([{"hosts": ["shop.test"], "secretName": "server"}]);
            return protected["metadata"]["annotations"] = self.restriction.annotations();
        }
        objects.insert("ca", object("ConfigMap", "shop", "ca", json!({"data": bundle})));
        let gateway = &mut objects.get_mut("gateway").unwrap()["spec"];
        let validation =
            json!({"mode": "AllowValidOnly", "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "ca"}]});
        gateway["tls"] = json!({"frontend": {"default": {"validation": validation}}});
        let listener = &mut gateway["listeners"][0];
        listener["port"] = 443.into();
        listener["protocol"] = "HTTPS".into();
        listener["tls"] = json!({"certificateRefs": [{"name": "server"}]});
    }

    fn add_parameters(self, mut spec: Value, objects: &mut Objects) {
        spec["trustedProxies"] = json!(["192.0.2.0/24"]);
        objects.insert("parameters", object("GatewayParameters", "shop", "office", spec));
        let mut reference = json!({"group": "meshgate.dev", "kind": "GatewayParameters", "name": "office"});
        if self.level == Level::GatewayDefault {
            return objects.get_mut("gateway").unwrap()["spec"]["infrastructure"] = json!({"parametersRef": reference});
        }
        reference["namespace"] = "shop".into();
        let class = &mut objects.get_mut("class").unwrap()["spec"];
        if self.entrance == Entrance::Ingress {
            reference["apiGroup"] = reference.as_object_mut().unwrap().remove("group").unwrap();
            reference["scope"] = "Namespace".into();
            class["parameters"] = reference;
        } else {
            class["parametersRef"] = reference;
        }
    }
}

impl Restriction {
    fn spec(self) -> Value {
        let addresses = json!({"allow": ["172.16.0.0/12"]});
        let password = json!({"secretRef": {"name": "users"}});
        let checker = json!({"name": "checker", "port": 80});
        let provider = json!({"issuer": "http://id.test", "backendRef": checker});
        match self {
            Restriction::Addresses => json!({"addresses": addresses}),
            Restriction::Password => json!({"basicAuth": password}),
            Restriction::ApiKey => json!({"apiKeys": {"secretRefs": [{"name": "keys"}]}}),
            Restriction::Token => json!({"jwt": {"providers": [provider]}}),
            Restriction::Login => {
                json!({"oidc": {"issuer": "http://id.test", "backendRef": checker, "clientID": "shop"}})
            }
            Restriction::ExternalAuth => json!({"externalAuth": {"backendRef": checker}}),
            Restriction::Certificate => Value::Null,
            Restriction::Authorization(condition) => condition.spec(),
            Restriction::NetworkPolicy => {
                json!({"networkPolicy": {"namespaceLabels": {"team": "public"}, "podLabels": {"app": "edge"}}})
            }
            Restriction::NodeSelector => json!({"nodeSelector": {"matchLabels": {OFFICE_LABEL: "yes"}}}),
            Restriction::AnyOf => json!({
                "anyOf": ["addresses", "basicAuth"], "addresses": addresses, "basicAuth": password,
                "exemptions": [{"paths": [{"value": "/open"}]}],
            }),
        }
    }

    fn annotations(self) -> Value {
        let pairs: &[(&str, &str)] = match self {
            Restriction::Addresses => &[("allowlist-source-range", "172.16.0.0/12")],
            Restriction::Password => &[("auth-type", "basic"), ("auth-secret", "users")],
            Restriction::Certificate => &[("auth-tls-secret", "shop/ca"), ("auth-tls-verify-client", "on")],
            _ => &[("auth-url", "http://checker.shop.svc.cluster.local/check")],
        };
        pairs.iter().map(|(name, value)| (format!("nginx.ingress.kubernetes.io/{name}"), json!(value))).collect()
    }
}

impl Condition {
    fn spec(self) -> Value {
        let open = json!([{"type": "PathPrefix", "value": "/open"}]);
        let admin = json!([{"type": "PathPrefix", "value": "/admin"}]);
        let staff = json!([{"name": "x-role", "value": "staff"}]);
        let allow = |http: Value| json!({"rules": [{"httpAttributes": http}]});
        // The ports of the Gateway and of the pod.
        let ports = json!({"ports": [80, 3000]});
        let deny =
            |http: Value| json!({"action": "DENY", "rules": [{"networkAttributes": ports, "httpAttributes": http}]});
        match self {
            Condition::AllowPaths => allow(json!({"paths": open})),
            Condition::AllowNotPaths => allow(json!({"notPaths": admin})),
            Condition::AllowHeaders => allow(json!({"headers": staff})),
            Condition::DenyPaths => deny(json!({"paths": admin})),
            Condition::DenyNotPaths => deny(json!({"notPaths": open})),
            Condition::DenyNotHeaders => deny(json!({"notHeaders": staff})),
            Condition::DenyNotSources => {
                let ops = json!({"type": "ServiceAccount", "serviceAccount": {"namespace": "ops", "name": "*"}});
                json!({"action": "DENY", "rules": [{"notSources": [ops]}]})
            }
        }
    }
}
