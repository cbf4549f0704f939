//! Decides which values of a Kubernetes object or an admin API listing may be shared. The structure, numbers and
//! booleans stay. A string stays only if its field is listed here, so a new field is redacted until it is added.

use serde_json::Value;

use super::redact::{REDACTED, Redactor};

/// Fields that hold names, addresses, times, or one of a fixed set of words. In order of their first appearance in
/// metadata, workloads, nodes and events, routing objects, and the admin API.
const VERBATIM: &str = "\
    apiVersion kind name namespace generateName uid resourceVersion creationTimestamp deletionTimestamp finalizers \
    type status reason phase lastTransitionTime lastUpdateTime lastHeartbeatTime startTime startedAt finishedAt \
    nodeName hostIP podIP ip image imageID imagePullPolicy serviceAccountName priorityClassName dnsPolicy restartPolicy \
    qosClass mountPath fieldPath key operator values effect add drop cpu memory pods maxSurge maxUnavailable topologyKey \
    address podCIDR podCIDRs architecture operatingSystem osImage kernelVersion kubeletVersion containerRuntimeVersion \
    gitVersion platform firstTimestamp lastTimestamp eventTime component host \
    group controller controllerName gatewayClassName ingressClassName sectionName hostname hostnames hosts protocol \
    appProtocol port targetPort mode from scheme method methods service pathType secretName scope cidr except \
    policyTypes request backendRequest backoff absoluteTimeout idleTimeout remove allowMethods allowHeaders \
    exposeHeaders wellKnownCACertificates clusterIP clusterIPs externalIPs ipFamilies ipFamilyPolicy ipMode \
    externalTrafficPolicy internalTrafficPolicy loadBalancerClass loadBalancerIP loadBalancerSourceRanges \
    sessionAffinity action serviceAccount allowedRanges trustedProxies anyOf headerRegexMatch configMap defaultBackend \
    defaultCertificate tcpServices udpServices requestHeaders idle networks ports \
    node nodes instance state version root roles authorities transport leader signedBy verdict gateway gatewayKind \
    gatewayName gatewayNamespace listener addresses ruleName backend backends emptyBackends clients pod zone capture \
    code severity field origin subject issuer serial names to changed";

/// Fields that hold sentences or paths. They stay, apart from what looks like a credential.
const PROSE: &str = "\
    message note problem error held notReadyReason path paths replaceFullPath replacePrefixMatch allowOrigins";

/// Maps whose values Kubernetes limits to short identifiers, and that selectors depend on.
const LABELS: &str = "labels matchLabels nodeSelector selector";

/// Annotations that hold a switch, a number or an object's name, without their prefixes.
const ANNOTATIONS: &str = "\
    ingress.class is-default-class bundle-version revision gateway also-serves plain-ports audit proxy-protocol \
    backend-protocol auth-type auth-secret auth-secret-type auth-tls-secret auth-tls-verify-client affinity \
    load-balance canary-weight canary-weight-total proxy-body-size proxy-connect-timeout proxy-read-timeout \
    proxy-send-timeout limit-rps limit-rpm limit-connections whitelist-source-range allowlist-source-range \
    denylist-source-range server-alias exclude-outbound";

fn is_listed(list: &str, key: &str) -> bool {
    list.split(' ').any(|listed| listed == key)
}

/// Replaces every value that may not be shared.
pub(super) fn redact(redactor: &Redactor, document: &mut Value) {
    let verbatim = VERBATIM.split(' ').collect();
    Walk { redactor, verbatim }.visit(document, "", "");
}

struct Walk<'a> {
    redactor: &'a Redactor,
    verbatim: std::collections::HashSet<&'static str>,
}

impl Walk<'_> {
    /// `value` is in the field `key` of the field `parent`. The items of a list count as the list's own field.
    fn visit(&self, value: &mut Value, parent: &str, key: &str) {
        match value {
            Value::Object(fields) => {
                // Records of past edits, and the images of other applications on a node.
                fields.retain(|name, _| !matches!(name.as_str(), "managedFields" | "images"));
                let code = fields.get("code").and_then(Value::as_str).map(str::to_owned);
                if code.is_some_and(|code| self.redactor.is_opaque(&code)) {
                    fields.insert("message".to_owned(), REDACTED.into());
                }
                fields.iter_mut().for_each(|(name, value)| self.visit(value, key, name));
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.visit(item, parent, key)),
            Value::String(text) => *text = self.string(text, parent, key),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn string(&self, text: &str, parent: &str, key: &str) -> String {
        let is_safe = match (parent, key) {
            _ if matches!(text, "" | "true" | "false") => true,
            // The keys of these maps are chosen by users, so they say nothing about the values.
            ("annotations", key) => key.rsplit_once('/').is_some_and(|(_, name)| is_listed(ANNOTATIONS, name)),
            ("options" | "volumeAttributes", _) => false,
            ("addresses", "value") => true,
            // These are public, and the path of a SPIFFE ID is the identity.
            ("certificates", "subject" | "issuer" | "names") => return text.to_owned(),
            ("path", "value") => return self.redactor.message(text),
            (_, "args") => return flag_name(text),
            ("routes", "matches") => return method(text),
            ("routes", "policies") => return policies(text),
            _ if self.verbatim.contains(key) || is_listed(LABELS, parent) => true,
            _ if is_listed(PROSE, key) => return self.redactor.message(text),
            _ => false,
        };
        // An invalid object can have a URL where a name belongs.
        if is_safe { self.redactor.without_urls_and_pem(text) } else { REDACTED.to_owned() }
    }
}

/// Keeps the name of a long flag, but not its value.
fn flag_name(argument: &str) -> String {
    match argument.split_once('=') {
        _ if !argument.starts_with("--") || argument.contains(char::is_whitespace) => REDACTED.to_owned(),
        Some((name, _)) => format!("{name}={REDACTED}"),
        None => argument.to_owned(),
    }
}

/// Keeps only the method of a route's matches. Header values can contain spaces, so the rest cannot be taken apart.
fn method(matches: &str) -> String {
    let (first, rest) = matches.split_once(' ').unwrap_or((matches, ""));
    match (first.bytes().all(|byte| byte.is_ascii_uppercase()), rest) {
        (true, "") => first.to_owned(),
        (true, _) => format!("{first} {REDACTED}"),
        (false, _) => REDACTED.to_owned(),
    }
}

/// A summary of policies has only fixed words and names, up to a hash key, which is the user's own text.
fn policies(summary: &str) -> String {
    summary.split_once("hash by ").map_or_else(|| summary.to_owned(), |(start, _)| format!("{start}hash by {REDACTED}"))
}
