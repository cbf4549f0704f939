//! Every finding code that the compiler can report. Codes are stable: users search for them, so a code never changes
//! its meaning.
//!
//! The doc comment of each code is written for users. It says what the finding means and what to do, in plain text
//! without Rust links, and becomes the code's [`Code::summary`].
//!
//! `MG01xx` references, `MG02xx` Gateways, `MG03xx` routes, `MG04xx` Ingresses.

use crate::intent::Severity;
use crate::object::{Finding, ObjectRef};

/// A kind of finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code {
    /// `MG0101` and so on.
    pub id: &'static str,
    /// The severity of its findings.
    pub severity: Severity,
    /// What it means and what to do about it, without line breaks.
    pub summary: &'static str,
}

impl Code {
    /// Creates a finding with this code for a field of an object.
    pub(crate) fn at(&self, object: &ObjectRef, field: impl Into<String>, message: impl Into<String>) -> Finding {
        Finding { object: Some(object.clone()), field: field.into(), ..self.to_finding(message) }
    }

    /// Creates a finding with this code that concerns no object.
    pub fn to_finding(&self, message: impl Into<String>) -> Finding {
        Finding::new(self.id, self.severity, message)
    }
}

macro_rules! codes {
    ($($(#[doc = $doc:literal])+ $visibility:vis $name:ident = $id:literal, $severity:ident;)+) => {
        $(
            $(#[doc = $doc])+
            $visibility const $name: Code =
                Code { id: $id, severity: Severity::$severity, summary: concat!($($doc),+).trim_ascii_start() };
        )+
        /// All codes, sorted by ID.
        pub const ALL: &[Code] = &[$($name),+];
    };
}

codes! {
    /// A route names a parent Gateway, ListenerSet or Service that does not exist. Create the parent or correct
    /// `parentRefs`.
    pub PARENT_NOT_FOUND = "MG0101", Warning;
    /// A Gateway or Ingress names a class that does not exist, so nothing serves it. Create the class or correct the
    /// name.
    pub CLASS_NOT_FOUND = "MG0102", Warning;
    /// A certificate's Secret does not exist or has no valid certificate and key. Create a Secret of type
    /// `kubernetes.io/tls` with matching `tls.crt` and `tls.key`. If the Secret was valid before, its last valid
    /// version stays in use.
    pub CERTIFICATE_NOT_FOUND = "MG0103", Error;
    /// A certificate reference names a kind other than Secret. Refer to a Secret of type `kubernetes.io/tls`.
    pub CERTIFICATE_KIND = "MG0104", Error;
    /// A certificate's Secret is in another namespace and no ReferenceGrant allows its use. Create a ReferenceGrant in
    /// the Secret's namespace, or move the Secret.
    pub CERTIFICATE_NOT_PERMITTED = "MG0105", Error;
    /// A backend's Service, XBackend, ServiceImport or InferencePool does not exist. Create it or correct the name.
    pub BACKEND_NOT_FOUND = "MG0106", Error;
    /// A backend reference has no port, or names a port that the Service does not have. Use one of the ports that the
    /// message lists.
    pub BACKEND_PORT = "MG0107", Error;
    /// A backend's Service is in another namespace and no ReferenceGrant allows its use. Create a ReferenceGrant in the
    /// Service's namespace. The backends of an Ingress must be in its own namespace.
    pub BACKEND_NOT_PERMITTED = "MG0108", Error;
    /// A backend reference names an unsupported kind. Refer to a Service. Except in an Ingress, a ServiceImport works
    /// too, and so does an XBackend except in a UDPRoute. The rule of an HTTPRoute can also name an InferencePool.
    pub BACKEND_KIND = "MG0109", Error;
    /// A backend is a Service of type ExternalName, and its class does not allow that, or it names an invalid host or a
    /// refused address. Set `spec.externalBackends` in the GatewayParameters of the class, or use a Service with
    /// endpoints. A ServiceImport with a refused address in `spec.ips` gets this finding too.
    pub BACKEND_EXTERNAL_NAME = "MG0110", Error;
    /// The `appProtocol` of a backend's port is unknown or does not suit the route. Use a supported value, such as
    /// `http` or `kubernetes.io/h2c`. For `https` and `kubernetes.io/wss`, add a BackendTLSPolicy.
    pub BACKEND_APP_PROTOCOL = "MG0111", Error;
    /// A backend is a ServiceImport without EndpointSlices, and its `spec.ips` cannot be used, so it has no endpoints.
    /// Check that a cluster exports the Service. If your multi-cluster controller writes no slices, set
    /// `spec.externalBackends.enabled` in the GatewayParameters of the class.
    pub(crate) IMPORT_WITHOUT_SLICES = "MG0112", Warning;
    /// The `endpointPickerRef` of an InferencePool does not name a port of an existing Service.
    /// With `FailClose`, requests for the pool get 503. Create the picker's Service, or correct the reference.
    pub(crate) PICKER_UNRESOLVED = "MG0113", Error;
    /// A listener's protocol is not supported, or an HTTPS listener has `tls.mode: Passthrough`. Use HTTP, HTTPS, TLS,
    /// TCP or UDP. For passthrough, use TLS.
    pub PROTOCOL_UNSUPPORTED = "MG0201", Error;
    /// Two listeners of a Gateway or ListenerSet have the same name, so the later one is ignored. Rename it.
    pub LISTENER_NAME_DUPLICATE = "MG0202", Error;
    /// Two listeners of a Gateway have the same port and hostname. Within one object neither is served; otherwise the
    /// Gateway or the older ListenerSet wins. Change the port or hostname of one of them.
    pub LISTENER_CONFLICT = "MG0203", Error;
    /// Two listeners of a Gateway use protocols that cannot share their port. Move one of them to another port.
    pub PROTOCOL_CONFLICT = "MG0204", Error;
    /// A listener terminates TLS but names no certificate. Add a Secret of type `kubernetes.io/tls` to
    /// `tls.certificateRefs`.
    pub CERTIFICATE_MISSING = "MG0205", Error;
    /// A listener allows a route kind that its protocol cannot serve. Remove the kind from `allowedRoutes.kinds` or
    /// change the protocol.
    pub ROUTE_KIND_UNSUPPORTED = "MG0206", Error;
    /// No free address is left for a Gateway. Remove an unused Gateway or, in mode `pool`, add a range.
    pub ADDRESSES_EXHAUSTED = "MG0207", Error;
    /// A ConfigMap, Secret or ClusterTrustBundle with CA certificates does not exist or is invalid. Create it with PEM
    /// certificates under the key `ca.crt`, or in a ClusterTrustBundle's `spec.trustBundle`. If it was valid before, its
    /// last valid version stays in use.
    pub AUTHORITY_NOT_FOUND = "MG0208", Error;
    /// A CA certificate reference names an unsupported kind. Refer to a ConfigMap, a Secret, or a ClusterTrustBundle of
    /// the group `certificates.k8s.io`.
    pub AUTHORITY_KIND = "MG0209", Error;
    /// A ConfigMap or Secret with CA certificates is in another namespace and no ReferenceGrant allows its use. Create
    /// a ReferenceGrant in that namespace.
    /// For an Ingress, `allow-cross-namespace-resources` in the class's ConfigMap also allows it.
    pub AUTHORITY_NOT_PERMITTED = "MG0210", Error;
    /// A Gateway, GatewayClass or IngressClass refers to parameters that are missing, invalid or of an unsupported
    /// kind. Refer to a valid GatewayParameters object. Until then such a Gateway is not served, and such a class is
    /// served with only its last `defaultPolicy`. No node serves a new class, or one that had a `nodeSelector`.
    pub PARAMETERS_UNKNOWN = "MG0211", Error;
    /// A listener uses an unsupported field or value, so it is not served. Remove or change the setting that the
    /// message names.
    pub LISTENER_UNSUPPORTED = "MG0212", Error;
    /// The file `node-labels` of a source directory cannot be read, so the previous labels stay in use. Write one line
    /// `NODE LABEL=VALUE...` for each node.
    pub NODE_LABELS_INVALID = "MG0213", Error;
    /// No node with a gateway matches the `nodeSelector` of a Gateway and that of its class, so nothing serves it. Label
    /// such a node or correct the GatewayParameters.
    pub NO_NODE_SELECTED = "MG0214", Error;
    /// A `nodeSelector` uses a label that a kubelet may set on its own Node, so a compromised node could join the set
    /// and get its keys. Use a label with the prefix `node-restriction.kubernetes.io/`.
    pub NODE_LABEL_UNPROTECTED = "MG0215", Warning;
    /// Peers of an older version run beside a `nodeSelector` or a grace period of keys. They give the keys that they hold
    /// to any node, close the routes of Gateways that have a selector, and accept only the newest key. Upgrade them.
    pub KEYS_UNSCOPED = "MG0216", Error;
    /// An IngressClass has moved hosts to a Gateway that some of the class's nodes do not serve, so those hosts fail
    /// there. Give the class the Gateway's `nodeSelector`, or a narrower one.
    pub SUCCESSOR_ON_OTHER_NODES = "MG0217", Error;
    /// The requested key generation is invalid or was used before, so the previous keys stay in use. Write `NAME` or
    /// `NAME,grace=DURATION`, with a new name.
    pub KEY_GENERATION_INVALID = "MG0218", Error;
    /// A Gateway requests an address of an unsupported type, so it is not served. Use the type `IPAddress`.
    pub ADDRESS_UNSUPPORTED = "MG0220", Error;
    /// A Gateway requests a hostname, a malformed IP address, or an address that is taken or outside the pool. Request
    /// another IP address, or omit `value` to get any.
    pub ADDRESS_NOT_USABLE = "MG0221", Error;
    /// No node port is available for a listener, so it is not served. In mode `host` an older Gateway has the port:
    /// choose another. In mode `service` the port range is full: enlarge it or remove unused listeners.
    pub PORT_UNAVAILABLE = "MG0222", Error;
    /// A Gateway has an address from a pool that is not marked `announced`, so it is not reported as programmed. Route
    /// the pool's ranges to the nodes, then set `announced` in `gatewayAddresses`.
    pub ADDRESS_NOT_ANNOUNCED = "MG0223", Warning;
    /// A Gateway requests addresses in directory mode, where loopback addresses are assigned automatically. The request
    /// is ignored; remove `spec.addresses` to clear the warning.
    pub ADDRESSES_IGNORED = "MG0224", Warning;
    /// A Gateway requests a `routability` that cannot be provided, so it gets no address. Only `Cluster` is supported,
    /// in mode `service`, for one `IPAddress` without a value. Change or remove the entry.
    pub ADDRESS_ROUTABILITY = "MG0225", Error;
    /// A Gateway does not allow ListenerSets from this namespace. Change the Gateway's `allowedListeners`.
    pub LISTENER_SET_NOT_ALLOWED = "MG0251", Error;
    /// A ListenerSet names a Gateway that does not exist. Create the Gateway or correct `parentRef`.
    pub LISTENER_SET_WITHOUT_GATEWAY = "MG0252", Warning;
    /// A route's parent has no usable listener or Service port that matches the reference. Set `sectionName` or `port`
    /// to one that the message lists.
    pub NO_MATCHING_LISTENER = "MG0301", Error;
    /// The listeners of a parent do not allow the route's kind or namespace. Change their `allowedRoutes`.
    pub NOT_ALLOWED_BY_LISTENERS = "MG0302", Error;
    /// None of a route's hostnames matches a listener of its parent. Change the route's `hostnames` or the listener's
    /// `hostname`.
    pub NO_MATCHING_HOSTNAME = "MG0303", Error;
    /// A regular expression is invalid or unsupported; the message says what happens to its requests. Correct the
    /// expression. Look-around and backreferences are not supported.
    pub REGEX_INVALID = "MG0304", Error;
    /// A rule uses an unsupported field or value, so its requests get 500. Remove the setting that the message names.
    pub RULE_UNSUPPORTED = "MG0305", Error;
    /// A match never gets a request, because another route has the same match on the same host and takes precedence by
    /// age, then name. Change or remove one of the two.
    pub MATCH_SHADOWED = "MG0306", Warning;
    /// A route has no parent, so it serves nothing. Add a Gateway or Service to `parentRefs`.
    pub NO_PARENT = "MG0307", Warning;
    /// A rule has no backend, redirect or direct response, so its requests get 500. Add `backendRefs`, and check the
    /// spelling of that field.
    pub RULE_WITHOUT_BACKEND = "MG0308", Warning;
    /// An HTTPRoute and a GRPCRoute claim the same hostname on a listener, or the same port of a Service. The older
    /// route wins on a listener, and the GRPCRoute wins on a Service. Give the routes different hostnames or ports.
    pub ROUTE_KIND_CONFLICT = "MG0309", Error;
    /// A route matches a header by regular expression, and only some of its parents have the parameter
    /// `headerRegexMatch: Full`. The whole value must match on all of them. Use a separate route for each setting.
    pub HEADER_MATCH_DIFFERS = "MG0310", Warning;
    /// A Service cannot be the parent of this route. Use an HTTPRoute or GRPCRoute, and a Service that is neither
    /// headless nor of type ExternalName.
    pub SERVICE_PARENT = "MG0320", Error;
    /// The label `meshgate.dev/http` of a namespace or Service has an unknown value, so `disabled` applies. Use
    /// `enabled` or `disabled`.
    pub HTTP_LABEL_UNKNOWN = "MG0321", Error;
    /// The label `meshgate.dev/http: enabled` has no effect, because the ambient mesh is not enabled, or because the
    /// labeled Service can have no implicit route. Correct the cause that the message gives, or remove the label.
    pub HTTP_LABEL_UNUSED = "MG0322", Warning;
    /// An older BackendTLSPolicy has the same target and takes precedence. Change the target of one policy, or merge
    /// the two.
    pub POLICY_CONFLICT = "MG0351", Error;
    /// A BackendTLSPolicy targets a kind other than Service, so the target is ignored. Target a Service.
    pub POLICY_TARGET = "MG0352", Error;
    /// A BackendTLSPolicy has an unsupported value in `wellKnownCACertificates`, so requests to its targets fail. Use
    /// `System`, or use `caCertificateRefs`.
    pub POLICY_AUTHORITIES = "MG0353", Error;
    /// An AuthorizationPolicy for pods applies only to traffic through Gateways, because no Service has routes. To
    /// check calls from other pods as well, enroll the pods in the ambient mesh, or attach an HTTPRoute or GRPCRoute to
    /// the Service that they call.
    pub POLICY_UNSEEN = "MG0354", Warning;
    /// An AuthorizationPolicy targets a Gateway or IngressClass that does not exist, or is in the wrong namespace. Correct
    /// the name, or move the policy to the namespace of the Gateway or of the class's GatewayParameters. A class without
    /// parameters names that namespace in its label `meshgate.dev/policy-namespace`. The policy still applies to its other
    /// targets.
    pub AUTHORIZATION_TARGET = "MG0355", Error;
    /// The selector of an AuthorizationPolicy matches no pod, so the policy protects nothing at present. Correct the
    /// selector, or move the policy to the pods' namespace. Files for a cluster usually have no Pods, and can ignore this.
    /// In a source folder, requests to that namespace's endpoints can still get 403 (`denied_unknown_pod`) until
    /// their Pods are listed. It is not reported while a Service of the namespace is scaled to zero and waits for endpoints.
    pub AUTHORIZATION_UNUSED = "MG0356", Warning;
    /// A NetworkPolicy or ClusterNetworkPolicy isolates pods to which a Gateway or an Ingress leads, but it does not apply
    /// to that traffic. Set `spec.networkPolicy` in the GatewayParameters of the class.
    pub NETWORK_POLICY_BYPASSED = "MG0357", Warning;
    /// A rule of a DENY names a port that its traffic does not use. For a Gateway, name the listener's port. For pods, name the
    /// Service's `targetPort`.
    pub DENY_PORT_UNUSED = "MG0358", Warning;
    /// A BackendTLSPolicy targets a Service or port name that does not exist. Create it or correct `targetRefs`.
    pub POLICY_TARGET_NOT_FOUND = "MG0359", Error;
    /// A match, a rate limit or a condition of an AuthorizationPolicy reads a header that authentication sets, but does
    /// not always get its verified value; or a condition seems to expect a header that authentication does not set. Move the
    /// authentication or correct the name as the message says, or use `require` in a RoutePolicy.
    pub(crate) IDENTITY_UNVERIFIED = "MG0361", Warning;
    /// Two features together refuse clients that each of them would admit, such as `require` on a path that is exempt
    /// from the login. The message names the requests, and what to change.
    pub(crate) CLIENTS_LOCKED_OUT = "MG0362", Warning;
    /// One ALLOW rule allows what another leaves out, such as in `notPaths` or `notHosts`, because a request needs to match
    /// only one rule. List all exceptions in one rule, or use a DENY.
    pub(crate) EXCEPTION_CANCELLED = "MG0363", Warning;
    /// Some peers are too old to enforce ClusterNetworkPolicies, so captured traffic between their nodes is not checked
    /// against this one. The policy keeps further namespaces out of the ambient mesh until you have upgraded those peers.
    pub(crate) CLUSTER_POLICY_IGNORED = "MG0364", Warning;
    /// An EgressPolicy selects pods that are not strict. The traffic of a pod outside the mesh is not checked, and neither
    /// is that of a permissive pod while its gateway is down. Label their namespace `meshgate.dev/mesh: strict`.
    pub(crate) EGRESS_PODS_OPEN = "MG0365", Warning;
    /// Some peers are too old to enforce EgressPolicies, so the pods on their nodes reach everything. Upgrade the nodes
    /// that the message names.
    pub(crate) EGRESS_POLICY_IGNORED = "MG0366", Warning;
    /// An EgressPolicy selects pods with a container that may have `NET_RAW` or `NET_ADMIN`, and so can send packets past
    /// the policy. Runtimes grant `NET_RAW` by default. Set `securityContext.capabilities.drop: [ALL]` or `[NET_RAW]` in
    /// each container and init container, and add neither capability.
    pub(crate) EGRESS_PODS_PRIVILEGED = "MG0367", Warning;
    /// The label `meshgate.dev/mesh` of a namespace or pod has an unknown value, so `strict` applies. Use `permissive`,
    /// `strict` or `"off"`, which needs its quotes in YAML.
    pub MESH_MODE_UNKNOWN = "MG0370", Error;
    /// A label selects a pod for the ambient mesh, but the pod uses the host network or a sandboxed runtime class, so
    /// it is not enrolled and its traffic is not protected. Label the pod `meshgate.dev/mesh: "off"` to accept that.
    pub POD_NOT_ENROLLABLE = "MG0371", Error;
    /// A namespace or pod is not enrolled, because the namespace is selected by a policy that only the pod network
    /// enforces, such as a CiliumNetworkPolicy. It would not apply between enrolled pods. Replace it with a
    /// NetworkPolicy, or name it in the reconcilers' `--accepted-policies`.
    pub ENROLLMENT_BLOCKED = "MG0372", Error;
    /// A namespace stays enrolled although it is now selected by a policy that only the pod network enforces.
    /// That does not apply between enrolled pods. Replace it with a NetworkPolicy, or name it in the reconcilers'
    /// `--accepted-policies`.
    pub POLICIES_BYPASSED = "MG0373", Warning;
    /// The label `meshgate.dev/mesh` has no effect, because the reconcilers do not have `kubernetes.ambient` set.
    /// Install the ambient mesh, or remove the label.
    pub AMBIENT_OFF = "MG0374", Warning;
    /// A path of a Service that a route or a DENY protects can be reached without that restriction: through another
    /// route, listener or host, or by a rewrite. Protect that way too, or narrow its matches, or replace its route by
    /// `exemptions` in the policy. `meshctl explain --backend` lists all ways to the Service.
    pub PATH_UNPROTECTED = "MG0375", Warning;
    /// One route tells a Service who the client is in a header, and another lets clients send that header themselves.
    /// Remove the header on the other route with a `RequestHeaderModifier`.
    pub IDENTITY_FORGEABLE = "MG0376", Warning;
    /// A route of a Service has a restriction, but not all of the Service's pods are strict, or an AuthorizationPolicy selects
    /// permissive pods. A client outside the mesh can reach them at their addresses. Label their namespace `meshgate.dev/mesh: strict`.
    pub PODS_NOT_STRICT = "MG0377", Warning;
    /// A RoutePolicy has `require`, but no policy at its level or a less specific one has `jwt` or `oidc`, so every request
    /// gets 403. Add such a policy.
    pub CLAIMS_UNVERIFIED = "MG0378", Warning;
    /// A source of a DENY names a Gateway that does not exist, so it denies nothing. Correct the name, or set
    /// `namespace`, which defaults to the policy's own.
    pub DENY_SOURCE_NOT_FOUND = "MG0379", Warning;
    /// An `ExtensionRef` filter or a `defaultPolicy` names a RoutePolicy that does not exist, so the requests that it
    /// would cover get 500. Create the policy in the namespace of the object that names it, or correct the name.
    pub ROUTE_POLICY_NOT_FOUND = "MG0380", Error;
    /// The requests of a route or Ingress fail, because one of its RoutePolicies or listener filters cannot be enforced.
    /// Correct the object that the message names.
    pub CLOSED_BY_POLICY = "MG0381", Error;
    /// A RoutePolicy does not apply to a target, because the object, listener or rule does not exist or meshgate does
    /// not serve it. Correct `targetRefs`. Until then the policy does not protect it. A restriction with a wrong
    /// `sectionName` makes the whole object respond with 500.
    pub ROUTE_POLICY_TARGET = "MG0382", Error;
    /// A RoutePolicy has no target, and no `ExtensionRef` filter or `defaultPolicy` names it. Attach it or delete it.
    pub ROUTE_POLICY_UNUSED = "MG0383", Warning;
    /// A Secret of a RoutePolicy is missing, lacks the expected content, or is in another namespace without a
    /// ReferenceGrant, so the requests that the policy covers get 500. Create or correct the Secret or the grant.
    pub ROUTE_POLICY_SECRET = "MG0384", Error;
    /// An entry in a Secret of API keys is empty, has an unusable name, or repeats another client's key, so it is
    /// ignored. Give each client a key of its own.
    pub API_KEY_IGNORED = "MG0385", Warning;
    /// The URL of an identity provider has an address that one of the policy's classes does not allow, so the requests
    /// that the policy covers get 500. Name the provider's Service in `backendRef`, or allow the address under
    /// `spec.externalBackends` in the GatewayParameters of each class.
    pub PROVIDER_ADDRESS = "MG0386", Error;
    /// The leader has not been able to fetch the keys of an identity provider, so none of its tokens is accepted. The
    /// leader keeps trying. Check the URL, the provider and `caCertificateRefs`.
    pub KEYS_UNAVAILABLE = "MG0387", Error;
    /// An entry of `targetSelectors` matches no object that meshgate serves, so it protects nothing. Correct the selector
    /// or the labels.
    pub SELECTOR_UNUSED = "MG0388", Warning;
    /// A password file has no usable line, so every request gets 401. Create it again with `htpasswd -B`.
    pub PASSWORDS_EMPTY = "MG0389", Error;
    /// An XBackend has an unsupported setting, so requests for it get 500. Remove or change the setting that the message
    /// names.
    pub XBACKEND_UNSUPPORTED = "MG0390", Error;
    /// A reference names an XBackend that has an unsupported setting or lacks a certificate, so requests for it get 500.
    /// Correct the XBackend.
    pub XBACKEND_UNUSABLE = "MG0391", Error;
    /// A reference names an XBackend of type `ExternalHostname`, and the class does not allow hosts outside the cluster.
    /// Set `spec.externalBackends.enabled` in the GatewayParameters of the class.
    pub XBACKEND_NOT_ALLOWED = "MG0392", Error;
    /// An XBackendTrafficPolicy or XTelemetryPolicy targets an object that does not exist or has an unsupported kind.
    /// Correct `targetRefs`.
    pub EXPERIMENTAL_POLICY_TARGET = "MG0393", Error;
    /// An older XBackendTrafficPolicy or XTelemetryPolicy has the same target and takes precedence. Merge the two.
    pub EXPERIMENTAL_POLICY_CONFLICT = "MG0394", Error;
    /// An entry of a RoutePolicy's `backend.standby` names no backend of the rules that the policy covers, so no request
    /// moves there. List the backend in the rule's `backendRefs` with `weight: 0`, beside a backend with a higher weight, or
    /// correct the entry. An entry without `kind` names a Service.
    pub(crate) STANDBY_UNKNOWN = "MG0395", Warning;
    /// An Ingress names no class and there is no default IngressClass, so nothing serves it. Set `ingressClassName`, or
    /// mark a class as the default.
    pub NO_INGRESS_CLASS = "MG0401", Warning;
    /// A path of an Ingress never gets a request, because another Ingress has the same host and path and takes
    /// precedence by age, then name. Change or remove one of the two.
    pub PATH_SHADOWED = "MG0402", Warning;
    /// Ingresses name different Secrets for one TLS host. The oldest Ingress owns the host, and only its namespace can
    /// add certificates. Name the same Secret in all of them, or keep only one TLS entry.
    pub TLS_HOST_TAKEN = "MG0403", Warning;
    /// A TLS entry of an Ingress names no Secret, and neither a default certificate nor another entry serves all of its
    /// hosts. Set `secretName`, or `spec.ingress.defaultCertificate` in the GatewayParameters of the class.
    pub TLS_WITHOUT_SECRET = "MG0404", Warning;
    /// The Service port's `appProtocol` overrides the `backend-protocol` annotation of an Ingress, or the HTTP/1.1 that
    /// ingress-nginx speaks without it. Make them agree.
    pub BACKEND_PROTOCOL = "MG0405", Error;
    /// A path is matched differently than in ingress-nginx, which treats every path of a host as a regular expression
    /// if one Ingress enables them. For a path that is a regular expression, set `use-regex` on its own Ingress and use
    /// `pathType: ImplementationSpecific`.
    pub REGEX_DIFFERS = "MG0406", Warning;
    /// A TLS host is also covered by the wildcard of an older Ingress in another namespace. Clients get this Ingress's
    /// certificate for the host. If that is not intended, remove the host from `spec.tls`.
    pub TLS_HOST_UNDER_WILDCARD = "MG0407", Warning;
    /// A canary Ingress gets no requests for a path, because there is no main Ingress or an older canary exists. Give
    /// it the namespace, class, host, path and `pathType` of the main Ingress, and keep one canary for each path.
    pub CANARY_UNUSED = "MG0408", Warning;
    /// The Secret in an Ingress's `auth-secret` annotation is missing or unusable, so its requests get 500. Create it
    /// with an htpasswd file under the key `auth`, or for `auth-map` with one key for each user. A Secret in another
    /// namespace needs a ReferenceGrant or `allow-cross-namespace-resources`.
    pub PASSWORDS_NOT_FOUND = "MG0409", Error;
    /// A line of an htpasswd file is damaged, repeats a user, or has an unsupported hash or a bcrypt cost above 14. Set
    /// the password again with `htpasswd -B`.
    pub PASSWORD_UNKNOWN = "MG0410", Warning;
    /// A `server-alias` is a host in the rules of another Ingress, which keeps it. Remove the alias.
    pub ALIAS_TAKEN = "MG0411", Warning;
    /// Ingresses declare different upstream TLS settings for one Service port, or a BackendTLSPolicy selects TLS where
    /// ingress-nginx would use none. Settings that verify certificates win, otherwise the oldest. A client certificate is
    /// presented only if all name it. Give all Ingresses the same `backend-protocol` and `proxy-ssl-*` annotations.
    pub BACKEND_TLS_DIFFERS = "MG0412", Warning;
    /// Another Ingress restricts a whole host. That never applies to Ingresses in other namespaces, so repeat the
    /// restriction there. If it cannot be enforced, the Ingresses in its own namespace respond with 500 on that host.
    pub HOST_CLOSED = "MG0413", Error;
    /// The `server-alias` annotations of other Ingresses would add more than 4,096 paths to an Ingress, so it is not
    /// served under those aliases. Split the Ingress or use fewer aliases.
    pub TOO_MANY_ALIASES = "MG0414", Error;
    /// A `server-snippet` does not apply to an Ingress as it would in ingress-nginx, or is not used. A host has one for
    /// each namespace: that of the oldest Ingress. Put the directives for the host into that one.
    pub SERVER_SNIPPET_UNUSED = "MG0420", Warning;
    /// The ConfigMap in an Ingress's `custom-headers` annotation is missing or has invalid headers. The Ingress is
    /// served without them. A ConfigMap in another namespace needs a ReferenceGrant or
    /// `allow-cross-namespace-resources`.
    pub HEADERS_UNUSABLE = "MG0421", Error;
    /// The snippets and headers of an Ingress, repeated for each of its paths and hosts, are too large, so its requests
    /// get 500. Split the Ingress.
    pub RULES_TOO_LARGE = "MG0422", Error;
    /// The ConfigMap in an Ingress's `auth-proxy-set-headers` annotation is missing or has an invalid header, so its
    /// requests get 500. Create or correct it. A ConfigMap in another namespace needs a ReferenceGrant or
    /// `allow-cross-namespace-resources`.
    pub AUTH_HEADERS = "MG0430", Error;
    /// The address in `auth-url` is one that peers may not connect to, so requests get 500. Name the Service behind
    /// it, or allow the address under `spec.externalBackends` in the class's GatewayParameters.
    pub AUTH_HOST = "MG0431", Error;
    /// A host is redirected to HTTPS but has no certificate, so clients cannot follow the redirect. Add the host to
    /// `spec.tls`, or give the class a default certificate. Behind a proxy that terminates TLS, set `trustedProxies`.
    pub REDIRECT_WITHOUT_CERTIFICATE = "MG0440", Warning;
    /// The Secret in `spec.ingress.defaultCertificate` does not exist or has no valid certificate, so hosts without a
    /// certificate of their own are not served over TLS. Create the Secret.
    pub DEFAULT_CERTIFICATE_NOT_FOUND = "MG0441", Error;
    /// Ingresses of one namespace have different `auth-tls-*` annotations for a host. Those of the oldest apply to all
    /// of them. Give them the same annotations, or keep the annotations on only one.
    pub CLIENT_CERTIFICATES_DIFFER = "MG0442", Warning;
    /// An Ingress in another namespace asks for client certificates on a host. ingress-nginx would apply that to every
    /// path of the host, but meshgate does not let one namespace restrict another. Add `auth-tls-secret` to this Ingress.
    pub CLIENT_CERTIFICATES_NOT_SHARED = "MG0443", Error;
    /// The `ssl-passthrough` annotation is not applied to a host, and TLS is terminated there. Passthrough needs an exact
    /// host with the path `/`, whose oldest Ingress is in the same namespace, and no restriction except source ranges.
    pub PASSTHROUGH_UNUSED = "MG0444", Warning;
    /// Another Ingress asks to pass TLS through for a host. Its pods then get all HTTPS requests, and the paths and
    /// restrictions of this Ingress apply only to plain HTTP. Use separate hosts.
    pub HOST_PASSED_THROUGH = "MG0445", Warning;
    /// The Service in `default-backend`, or in the `spec.ingress.defaultBackend` of a class, is missing or unusable, so
    /// it is not used. Name a Service that has a TCP port and is not of type ExternalName.
    pub DEFAULT_BACKEND = "MG0450", Warning;
    /// The URL in `mirror-target` cannot be used, so no request is mirrored. A host outside the cluster needs
    /// `spec.externalBackends` in the GatewayParameters of the class, and a Service in another namespace needs a
    /// ReferenceGrant.
    pub MIRROR_TARGET = "MG0451", Warning;
    /// An Ingress's `defaultBackend` serves only that Ingress's hosts, because another Ingress restricts access to the
    /// same Service. To serve other hosts too, use a separate Service.
    pub DEFAULT_BACKEND_LIMITED = "MG0452", Warning;
    /// In a class that replaces ingress-nginx, some requests to this Ingress get another response than they did there. The
    /// message says which, and how to get the same.
    pub DIFFERS_FROM_NGINX = "MG0453", Warning;
    /// The Gateway in `spec.ingress.movedHosts` of a class's parameters does not exist in their namespace, has no
    /// address, or has no route for a listed host, so nothing serves those hosts. Create what is missing, or remove the
    /// hosts from the list.
    pub SUCCESSOR_NOT_FOUND = "MG0454", Error;
    /// A key in a controller's ConfigMap has no effect, or not the same as in ingress-nginx. The message says what
    /// happens instead.
    pub SETTING_IGNORED = "MG0460", Warning;
    /// A key in a controller's ConfigMap only tunes nginx, or turns off something that meshgate lacks. Nothing needs to
    /// be done; remove the key to silence this finding.
    pub SETTING_NOT_NEEDED = "MG0461", Warning;
    /// A value in a ConfigMap of an IngressClass is invalid, so it is not applied. Correct it.
    pub SETTING_INVALID = "MG0462", Error;
    /// A key in a controller's ConfigMap may restrict access and cannot be enforced, so the Ingresses that it applies
    /// to respond with 500. Correct the value, or enforce the restriction elsewhere and remove the key.
    pub SETTING_DENIES = "MG0463", Error;
    /// A ConfigMap of ingress-nginx restricts access, but no IngressClass names it, so the restriction would be lost.
    /// Name it in `spec.ingress.configMap` of the class's GatewayParameters.
    pub CONFIG_MAP_UNNAMED = "MG0464", Error;
    /// A ConfigMap that the parameters of an IngressClass name does not exist, or has more than 256 KiB of data. If it
    /// is the controller's ConfigMap, all Ingresses of the class respond with 500. Create it or correct the name.
    pub CONFIG_MAP_NOT_FOUND = "MG0465", Error;
    /// An Ingress responds with 500 because of its class's ConfigMap, which is missing, has a restriction that cannot
    /// be enforced, or forbids one of its annotations. Correct the ConfigMap, or remove the annotation.
    pub CLASS_CLOSED = "MG0466", Error;
}

#[cfg(test)]
mod tests {
    use super::ALL;

    #[test]
    fn codes_are_unique_and_in_order() {
        assert!(ALL.is_sorted_by(|a, b| a.id < b.id), "{ALL:?}");
        assert!(ALL.iter().all(|code| code.id.len() == 6 && code.summary.ends_with('.')), "{ALL:?}");
    }
}
