//! Seeded changes besides a rule's own Services: other destinations, outside hosts and local replies.

use super::objects::{replaced, yaml};
use super::{Sides, changes, first_change, policy, two_routes};

const SERVICE: &str =
    "{apiVersion: v1, kind: Service, metadata: {name: extra}, spec: {selector: {app: one}, ports: [{port: 81}]}}";
const TLS: &str = "{apiVersion: gateway.networking.k8s.io/v1, kind: BackendTLSPolicy, metadata: {name: extra}, spec: {targetRefs: [{group: '', kind: Service, name: extra}], validation: {hostname: extra.example, wellKnownCACertificates: System}}}";
const INGRESS: &str = "
{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: edge}, spec: {controller: meshgate.dev/ingress-controller, parameters: {apiGroup: meshgate.dev, kind: GatewayParameters, name: edge, namespace: default, scope: Namespace}}}
{apiVersion: meshgate.dev/v1alpha1, kind: GatewayParameters, metadata: {name: edge}, spec: {externalBackends: {enabled: false}}}
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: app, annotations: {ANNOTATIONS}}, spec: {ingressClassName: edge, rules: [{host: a.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}
";

fn ingress(annotations: &[&str]) -> String {
    let annotations = Vec::from_iter(annotations.iter().map(|it| format!("nginx.ingress.kubernetes.io/{it}")));
    replaced(&yaml(INGRESS), "ANNOTATIONS", &annotations.join(", "))
}

fn routes(spec: &str) -> String {
    two_routes(["p", "p"], &policy("p", spec))
}

#[test]
fn the_pods_protocol_and_tls_of_every_destination_are_compared() {
    let mirror = "filters: [{type: RequestMirror, requestMirror: {backendRef: {name: extra, port: 81}}}, ";
    for user in [
        routes("maxBodySize: 1Mi").replace("filters: [", mirror),
        routes("externalAuth: {backendRef: {name: extra, port: 81}}"),
        routes("errorPages: [{codes: [503], backendRef: {name: extra, port: 81}}]"),
        routes(
            "jwt: {providers: [{issuer: 'https://id.corp.example', audiences: [a], backendRef: {name: extra, port: 81}}]}",
        ),
        routes("oidc: {issuer: 'https://id.corp.example', clientID: a, backendRef: {name: extra, port: 81}}"),
        ingress(&["default-backend: extra"]),
        ingress(&["auth-url: 'http://extra.default.svc.cluster.local:81/'"]),
    ] {
        let with = |service: &str| user.clone() + &yaml(service);
        for (service, subject) in [
            (replaced(SERVICE, "app: one", "app: two"), "pods"),
            (replaced(SERVICE, "81", "81, appProtocol: kubernetes.io/h2c"), "backend protocol"),
            (format!("{SERVICE}\n{TLS}"), "backend TLS"),
        ] {
            let sides = Sides::new("", "").with("before", with(SERVICE)).with("after", with(&service));
            let report = serde_json::from_str(&sides.run("before after -o json").stdout).unwrap();
            let expected = format!("{subject} of service/default/extra:81");
            assert!(changes(&report).iter().any(|[_, _, found]| *found == expected), "{user}{report:#}");
        }
    }
}

#[test]
fn the_body_limit_of_a_local_reply_is_compared_where_it_is_enforced() {
    let limited = routes("directResponse: {status: 200}, maxBodySize: 1Mi");
    assert_eq!(first_change(&limited, &routes("directResponse: {status: 200}")), ["lost_restriction", "body size"]);
    // An Ingress redirects before it checks the size.
    let before = ingress(&["permanent-redirect: 'https://b.example'", "proxy-body-size: 2m"]);
    let sides = Sides::new("", "").with("after", replaced(&before, "2m", "3m")).with("before", before);
    assert_eq!(sides.run("before after").code, 0);
}

#[test]
fn the_addresses_of_an_outside_host_are_a_restriction() {
    let public = ingress(&["auth-url: 'http://id.corp.example/'"]);
    let private = replaced(&public, "enabled: false", "enabled: true");
    assert_eq!(first_change(&public, &private), ["lost_restriction", "outside addresses of id.corp.example:80"]);
    let jwt = "targetRefs: [{kind: Ingress, name: app}], jwt: {providers: [{issuer: 'https://id.corp.example', audiences: [a]}]}";
    let public = ingress(&[]) + &policy("p", jwt);
    let private = replaced(&public, "enabled: false", "enabled: true");
    assert_eq!(first_change(&public, &private), ["lost_restriction", "outside addresses of https://id.corp.example"]);
    let outside = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: ExternalName, externalName: far.corp.example, ports: [{port: 80}]}}";
    let before = replaced(&ingress(&[]), "enabled: false", "enabled: true") + &yaml(outside);
    let wider = replaced(&before, "enabled: true", "enabled: true, allowedRanges: [127.0.0.0/8]");
    assert_eq!(first_change(&before, &wider), ["changed_restriction", "outside addresses"]);
    let inside = replaced(&before, "type: ExternalName, externalName: far.corp.example, ", "");
    assert_eq!(first_change(&before, &inside), ["backend", "backend"]);
}
