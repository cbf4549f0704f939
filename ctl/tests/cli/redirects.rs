//! What `meshctl analyze` says about a policy's redirect to HTTPS.

use std::fs;

use serde_json::json;

use crate::fake::{Run, meshctl};

const GATEWAY: &str = "
{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: ours},
 spec: {controllerName: meshgate.dev/gateway-controller}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: web}, spec: {gatewayClassName: ours, listeners: [
  {name: http, port: 80, protocol: HTTP},
  {name: https, port: 443, protocol: HTTPS, hostname: '*.example', tls: {certificateRefs: [{name: tls}]}}]}}
---
{apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: web},
 spec: {targetRefs: [{kind: Gateway, name: web}], https: {redirect: WithListener}, defaultMaxBodySize: 1Mi}}
---
{apiVersion: v1, kind: Service, metadata: {name: app}, spec: {ports: [{port: 80}]}}
";

/// Whether `analyze` reports a redirect that leads nowhere. Each route has a listener, a host and the path.
fn reports(path: &str, routes: &[[&str; 2]]) -> bool {
    let pair = rcgen::generate_simple_self_signed(["*.example".to_owned()]).unwrap();
    let data = json!({"tls.crt": pair.cert.pem(), "tls.key": pair.signing_key.serialize_pem()});
    let secret = format!(
        "{{apiVersion: v1, kind: Secret, type: kubernetes.io/tls, metadata: {{name: tls}}, stringData: {data}}}"
    );
    let route = |[listener, host]: &[&str; 2]| {
        format!(
            "{{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {{name: {listener}}}, spec: {{\
             parentRefs: [{{name: web, sectionName: {listener}}}], hostnames: ['{host}'], \
             rules: [{{matches: [{{path: {{value: {path}}}}}], backendRefs: [{{name: app, port: 80}}]}}]}}}}"
        )
    };
    let objects = Vec::from_iter([GATEWAY.to_owned(), secret].into_iter().chain(routes.iter().map(route)));
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("all.yaml"), objects.join("\n---\n")).unwrap();
    let run: Run = meshctl("analyze -f all.yaml").current_dir(folder.path()).output().unwrap().into();
    assert!(run.code <= 1, "{}", run.stderr);
    run.stdout.contains("MG0362")
}

#[test]
fn a_host_that_is_redirected_to_a_listener_without_its_route_is_reported() {
    assert!(reports("/", &[["http", "a.example"]]));
    assert!(reports("/", &[["http", "a.example"], ["https", "b.example"]]));
    assert!(!reports("/", &[["http", "a.example"], ["https", "a.example"]]));
    assert!(!reports("/", &[["http", "a.example"], ["https", "*.example"]]));
    assert!(!reports("/", &[["http", "a.test"]]), "no listener has this host, so it is not redirected");
    assert!(!reports("/.well-known/acme-challenge/token", &[["http", "a.example"]]), "a challenge is not redirected");
}
