//! What every finding code means, for `meshctl explain` and the reference.
//!
//! The compiler's [`codes`] have their own summaries. This file adds the codes that other crates report: `MG00xx` while
//! they read objects, and `MG05xx` about the running mesh.

use super::codes;
use crate::intent::Severity;

const ERROR: &str = "error";
const WARNING: &str = "warning";
const EITHER: &str = "error or warning";

/// A finding code, for users.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Explanation {
    /// `MG0101` and so on.
    pub code: &'static str,
    /// `error`, `warning`, or `error or warning`.
    pub severity: &'static str,
    /// The meaning and the remedy, as one line of Markdown. Links are relative to the manual's reference.
    pub text: &'static str,
}

impl Explanation {
    const fn new(code: &'static str, severity: &'static str, text: &'static str) -> Self {
        Explanation { code, severity, text }
    }
}

/// The explanations of all codes.
pub fn explanations() -> impl Iterator<Item = Explanation> {
    let of_compiler = |code: &codes::Code| {
        Explanation::new(code.id, if code.severity == Severity::Error { ERROR } else { WARNING }, code.summary.trim())
    };
    OTHER_CRATES.iter().copied().chain(codes::ALL.iter().map(of_compiler))
}

const OTHER_CRATES: &[Explanation] = &[
    Explanation::new(
        "MG0001",
        EITHER,
        "A file or directory cannot be read, a file is too large, or its encoding had to be guessed. Check its \
         permissions and its [size](limits.md#directory-mode), and save it as UTF-8.",
    ),
    Explanation::new(
        "MG0002",
        ERROR,
        "A document is not valid YAML or JSON. Correct the syntax at the line that the finding names.",
    ),
    Explanation::new(
        "MG0003",
        ERROR,
        "A file became empty or appears to be truncated, so its objects stay in use. To remove them, delete the \
         file. If the shorter text is intended, end it with a newline.",
    ),
    Explanation::new(
        "MG0004",
        EITHER,
        "An object that concerns routing has a kind or API version that meshgate does not read, so it is ignored. \
         This is an error if it seems meant as one of meshgate's policies. Compare it with the [supported \
         kinds](gateway-api.md#kinds).",
    ),
    Explanation::new("MG0005", ERROR, "A document is not a Kubernetes object. Give it an `apiVersion` and a `kind`."),
    Explanation::new(
        "MG0006",
        ERROR,
        "An object is too large, a directory has too many objects, or `server-alias` adds too many paths to an \
         Ingress. Split the object or remove some; see [limits](limits.md).",
    ),
    Explanation::new(
        "MG0007",
        WARNING,
        "An object is declared more than once, and only the first declaration is used. Remove or rename the others.",
    ),
    Explanation::new(
        "MG0010",
        EITHER,
        "A field has the wrong type, such as a string in place of a list. Use the type that the message names.",
    ),
    Explanation::new("MG0011", ERROR, "A required field is missing. Add it."),
    Explanation::new(
        "MG0012",
        EITHER,
        "A field or annotation has a value that is not allowed. The message says what is allowed.",
    ),
    Explanation::new(
        "MG0013",
        EITHER,
        "Fields or annotations contradict or repeat each other. Change or remove one of them.",
    ),
    Explanation::new("MG0014", ERROR, "A list has too few or too many items. The message gives the allowed number."),
    Explanation::new(
        "MG0015",
        EITHER,
        "A field or annotation is valid, but meshgate does not support it. The message says what happens instead. \
         Remove it, or use the alternative that the message names.",
    ),
    Explanation::new(
        "MG0016",
        ERROR,
        "A NetworkPolicy, AuthorizationPolicy, EgressPolicy or RoutePolicy cannot be enforced as written, so it allows no \
         traffic. In a ClusterNetworkPolicy, the affected rules accept nothing or deny everything. Correct the errors in its other findings.",
    ),
    Explanation::new(
        "MG0017",
        EITHER,
        "An object in a file has an [unknown field](manifests.md#unknown-fields). If ignoring it could admit more \
         traffic, the object is rejected. Correct its spelling or indentation.",
    ),
    Explanation::new(
        "MG0018",
        WARNING,
        "A path, a header value or a claim's value in a restriction is written like a pattern, but is compared as \
         literal text; or the prefix `/` seems meant as the home page; or a rule's conditions contradict each \
         other; or a `nodeSelector` has an empty `matchLabels`. The value stays in use, and a policy's `Accepted` \
         condition has the reason `MisleadingPattern`. Write it as the message shows.",
    ),
    Explanation::new(
        "MG0020",
        EITHER,
        "A certificate, key or CA bundle cannot be used. Provide PEM data, and put a certificate and its key in a \
         Secret under `tls.crt` and `tls.key`. Keys must be RSA with at least 2048 bits, ECDSA P-256, P-384 or \
         P-521, or Ed25519. A `ca.crl` must have a [revocation list](../guides/tls.md#revoke-client-certificates) \
         for each CA.",
    ),
    Explanation::new(
        "MG0021",
        ERROR,
        "The private key in a Secret does not belong to its certificate. Put the matching key in `tls.key`, and the \
         server's certificate first in `tls.crt`.",
    ),
    Explanation::new(
        "MG0022",
        WARNING,
        "A certificate has expired or is not yet valid. It is still served, but clients will reject it. Or every CA \
         in a bundle has expired, so nothing can be verified with the bundle. Or a revocation list has expired, so \
         its CA's clients are rejected. Renew the certificate or list.",
    ),
    Explanation::new(
        "MG0030",
        ERROR,
        "[Another implementation's policy or annotation](manifests.md#other-implementations) would have protected \
         this route, and meshgate serves the route without it. Replace it with one of meshgate's access controls, \
         or remove it.",
    ),
    Explanation::new(
        "MG0031",
        WARNING,
        "A class names another controller, so its Gateways or Ingresses are not served. Use the controller name in \
         the message.",
    ),
    Explanation::new(
        "MG0032",
        WARNING,
        "A route uses a Service for which the files have no ready endpoint. Add the EndpointSlice that the message \
         describes. A cluster creates it, so this warning does not change the exit code of `analyze`.",
    ),
    Explanation::new(
        "MG0033",
        WARNING,
        "A Service's port matches no port of its EndpointSlices by name and protocol, so it has no endpoints. Use \
         the same name in both.",
    ),
    Explanation::new(
        "MG0501",
        ERROR,
        "An object compiles to a resource above the [size limit](limits.md#configuration). Its last published \
         version stays in use. Make the object smaller or split it.",
    ),
    Explanation::new(
        "MG0502",
        ERROR,
        "The leader cannot read its source, so edits have no effect. The published configuration stays in use. \
         Restore the leader's access to the API server or the directory. If it names a namespace, [restore its \
         Role](../guides/namespaces.md#a-namespace-without-its-role).",
    ),
    Explanation::new(
        "MG0503",
        ERROR,
        "The leader cannot publish a new configuration, and the previous one stays in use. The message and the \
         leader's log give the cause.",
    ),
    Explanation::new(
        "MG0504",
        WARNING,
        "Capture does not work on a node, so Service routes do not apply to its pods. The message gives the cause; \
         see [Check the pod network](../guides/mesh.md#check-the-pod-network).",
    ),
    Explanation::new(
        "MG0505",
        ERROR,
        "A resource exceeds the [quota](limits.md#configuration) of its namespace or of the mesh. Remove other \
         objects, and it is published as soon as it fits.",
    ),
    Explanation::new(
        "MG0506",
        WARNING,
        "A node has failed to capture an enrolled pod for 15 seconds or more. The message gives the cause; see \
         [Refused pods](enrollment.md#refused-pods).",
    ),
    Explanation::new(
        "MG0507",
        WARNING,
        "A pod is captured, but does not behave quite as it would without the mesh, for example because its node's \
         kernel lacks a feature. See [Limited capture](enrollment.md#limited-capture).",
    ),
    Explanation::new(
        "MG0508",
        ERROR,
        "The Secret in `kubernetes.issuerSecret` is [rejected](../guides/issuer.md#an-invalid-secret). The previous \
         CA stays in use.",
    ),
    Explanation::new(
        "MG0509",
        WARNING,
        "The leader cannot write the ConfigMap `meshgate-nodes`, or one that continues it. A Node that is deleted \
         while there is no leader may then not be [shut out](../guides/remove-node.md). If the request is \
         forbidden, let the reconcilers' Role patch that ConfigMap. If it is too large, the record is \
         [full](../design/identity.md#removed-nodes).",
    ),
    Explanation::new(
        "MG0510",
        WARNING,
        "A node was [removed](../guides/remove-node.md), and peers of an older version still accept its \
         certificate. Finish the upgrade.",
    ),
    Explanation::new(
        "MG0511",
        ERROR,
        "A step of a [CA rotation](../guides/tls.md#rotate-the-mesh-ca) has waited for 10 minutes. Repair the \
         kubelets of the nodes that the message names, or delete those Nodes. Once the old CA has expired, the \
         rotation goes on without them.",
    ),
    Explanation::new(
        "MG0512",
        WARNING,
        "An object refers to a namespace that [`watchNamespaces`](../guides/namespaces.md) does not list. Add the \
         namespace, or move the target. Ignore it if the object belongs to another controller.",
    ),
    Explanation::new(
        "MG0513",
        WARNING,
        "The mesh uses 80 % or more of a [limit](limits.md#a-growing-cluster). Make room before it is reached.",
    ),
    Explanation::new(
        "MG0514",
        WARNING,
        "The mesh uses 98 % or more of a [limit](limits.md#a-growing-cluster), and `meshctl doctor` fails. The last \
         good configuration keeps serving, but further nodes or objects are left out.",
    ),
    Explanation::new(
        "MG0515",
        WARNING,
        "Requests of a route go to a [standby](../guides/failover.md), because their own backend cannot serve. Repair \
         that backend. The finding ends soon after the last such request.",
    ),
    Explanation::new(
        "MG0516",
        WARNING,
        "A workload has the label `meshgate.dev/sleep-after`, but cannot [sleep](../guides/scale-to-zero.md), so it \
         stays awake. Correct the field that the message names.",
    ),
];
