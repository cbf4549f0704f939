//! Generates the edits of objects that many routes share, such as the Gateway.

use meshgate_bench::certificate::Certificate;

/// What an edit changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Edit {
    /// A route or an Ingress.
    Route,
    /// One listener of the Gateway, whose hostname no route has.
    Listener,
    /// One more ListenerSet.
    ListenerSet,
    /// The hostname in a BackendTLSPolicy.
    Policy,
    /// The certificate of a listener that all routes are attached to.
    Certificate,
    /// A ReferenceGrant that one route needs.
    Grant,
    /// The labels of a namespace with one route.
    Namespace,
}

impl Edit {
    /// Returns the name and text of the file that edit `number` writes; 0 is the initial state. `None` for routes.
    ///
    /// # Errors
    /// A certificate can't be generated.
    pub fn file(self, number: u32) -> anyhow::Result<Option<(String, String)>> {
        let allows = number.is_multiple_of(2);
        let (name, text) = match self {
            Edit::Route => return Ok(None),
            Edit::Listener => ("gateway".to_owned(), self.gateway(number)),
            Edit::ListenerSet => (format!("set-{number:05}"), listener_set(number)),
            Edit::Policy => ("policy-00000".to_owned(), policy(0, number)),
            Edit::Certificate => ("secret".to_owned(), secret(&Certificate::new()?)),
            Edit::Grant => ("guest".to_owned(), guest(true, allows)),
            Edit::Namespace => ("guest".to_owned(), guest(allows, true)),
        };
        Ok(Some((name + ".yaml", text)))
    }

    /// Returns the Gateway after `edits` edits, with the listener that this kind of edit needs.
    pub fn gateway(self, edits: u32) -> String {
        let more = match self {
            Edit::Route | Edit::ListenerSet | Edit::Policy => String::new(),
            Edit::Listener => format!("- {{name: l{edits}, port: 8082, protocol: HTTP, hostname: l{edits}.example}}"),
            Edit::Certificate => {
                "- {name: https, port: 8443, protocol: HTTPS, tls: {certificateRefs: [{name: renewed}]}}".to_owned()
            }
            Edit::Grant | Edit::Namespace => "- {name: guest, port: 8082, protocol: HTTP, hostname: guest.example, \
                 allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {guest: admitted}}}}}"
                .to_owned(),
        };
        format!(
            "apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {{name: meshgate}}
spec: {{controllerName: meshgate.dev/gateway-controller}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{name: web, namespace: bench}}
spec:
  gatewayClassName: meshgate
  allowedListeners: {{namespaces: {{from: Same}}}}
  listeners:
    - {{name: http, port: 8080, protocol: HTTP}}
    - {{name: more, port: 8081, protocol: HTTP}}
    {more}
"
        )
    }
}

fn listener_set(number: u32) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: ListenerSet
metadata: {{name: set-{number:05}, namespace: bench}}
spec:
  parentRef: {{name: web}}
  listeners: [{{name: http, port: 8080, protocol: HTTP, hostname: s{number}.example}}]
"
    )
}

/// Returns the policy of a Service after `edits` edits.
pub fn policy(service: u32, edits: u32) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata: {{name: service-{service:05}, namespace: bench}}
spec:
  targetRefs: [{{group: \"\", kind: Service, name: service-{service:05}}}]
  validation: {{hostname: pods-{edits}.bench.example, wellKnownCACertificates: System}}
"
    )
}

fn secret(Certificate { chain, key }: &Certificate) -> String {
    format!(
        "apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata: {{name: renewed, namespace: bench}}
stringData: {{tls.crt: {chain:?}, tls.key: {key:?}}}
"
    )
}

/// A route in another namespace, which needs a label to attach and a grant to reach its Service.
fn guest(labelled: bool, granted: bool) -> String {
    let label = if labelled { "admitted" } else { "refused" };
    let service = if granted { "service-00000" } else { "other" };
    format!(
        "apiVersion: v1
kind: Namespace
metadata: {{name: guest, labels: {{guest: {label}}}}}
---
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {{name: guest, namespace: bench}}
spec:
  from: [{{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: guest}}]
  to: [{{group: \"\", kind: Service, name: {service}}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: guest, namespace: guest}}
spec:
  parentRefs: [{{name: web, namespace: bench}}]
  rules: [{{backendRefs: [{{name: service-00000, namespace: bench, port: 80}}]}}]
"
    )
}
