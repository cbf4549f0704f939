//! The command line of an ingress-nginx container, and what becomes of each flag.

use std::collections::BTreeMap;

use serde_json::Value;

use super::inventory::{items, text};
use crate::output::migrate::Severity::{self, Error, Note, Warning};
use crate::output::migrate::Step;

/// The controller's program.
const PROGRAM: &str = "nginx-ingress-controller";

/// The prefix of the annotations that meshgate reads.
pub const ANNOTATIONS_PREFIX: &str = "nginx.ingress.kubernetes.io";

/// Flags that are booleans, and so never take the next word as their value.
const SWITCHES: &str = "disable-catch-all disable-svc-external-name enable-metrics enable-ssl-chain-completion \
    enable-ssl-passthrough enable-topology-aware-routing ingress-class-by-name report-node-internal-ip-address \
    update-status watch-ingress-without-class";

/// Flags that the generated objects reproduce.
const REPRODUCED: &str = "watch-ingress-without-class \
    configmap controller-class default-backend-service default-ssl-certificate \
    disable-svc-external-name enable-ssl-passthrough ingress-class ingress-class-by-name publish-service \
    tcp-services-configmap udp-services-configmap";

/// Flags that only concern how the controller itself runs, or refine one that is reported.
const INTERNAL: &str = "add_dir_header alsologtostderr bucket-factor certificate-authority deep-inspect \
    default-server-port disable-full-test disable-leader-election disable-sync-events dynamic-configuration-retries \
    election-id election-ttl enable-annotation-validation exclude-socket-metrics health-check-timeout healthz-host \
    healthz-port internal-logger-address length-buckets log_backtrace_at log_dir log_file log_file_max_size \
    logtostderr max-buckets maxmind-edition-ids maxmind-retries-count maxmind-retries-timeout metrics-per-host \
    metrics-per-undefined-host monitor-max-batch-size one_output post-shutdown-grace-period profiler-address \
    profiler-port profiling report-status-classes shutdown-grace-period size-buckets skip_headers skip_log_headers \
    ssl-passthrough-proxy-port status-port status-update-interval stderrthreshold stream-port sync-period \
    sync-rate-limit time-buckets update-status-on-shutdown v validating-webhook-certificate validating-webhook-key \
    vmodule";

const ALL_NAMESPACES: &str = "meshgate serves the class's Ingresses in all namespaces; give those that must not be \
    served another class";
const OTHER_CLUSTER: &str = "meshgate serves only the cluster that it runs in";
const GEOIP: &str = "meshgate has no GeoIP database; look up locations in the application";
const PORTS: &str = "the class's Service has the ports 80 and 443; update whatever connects to this port directly";
const STATUS: &str = "once an Ingress has the new class, its status shows the address of meshgate's Service; if \
    external-dns must publish another, set external-dns.alpha.kubernetes.io/target on the Ingress";

/// Flags without a counterpart: the name, the default, and what to do if it has another value.
#[rustfmt::skip]
const REPORTED: [(&str, &str, Severity, &str); 18] = [
    ("annotations-prefix", ANNOTATIONS_PREFIX, Error, "meshgate reads only annotations that start with \
        nginx.ingress.kubernetes.io/; add each annotation under that prefix too"),
    ("apiserver-host", "", Warning, OTHER_CLUSTER),
    ("disable-catch-all", "false", Warning, "meshgate serves Ingresses that have spec.defaultBackend; forbid them \
        with an admission policy"),
    ("enable-metrics", "false", Note, "meshgate's metrics have other names; update dashboards and alerts"),
    ("enable-ssl-chain-completion", "false", Warning, "meshgate does not download intermediate certificates; put \
        the whole chain in tls.crt"),
    ("enable-topology-aware-routing", "false", Warning, "meshgate prefers a zone only for Services that set \
        spec.trafficDistribution"),
    ("health-check-path", "/healthz", Warning, "meshgate does not respond to this path; update health checks that \
        use it"),
    ("http-port", "80", Note, PORTS),
    ("https-port", "443", Note, PORTS),
    ("kubeconfig", "", Warning, OTHER_CLUSTER),
    ("maxmind-license-key", "", Warning, GEOIP),
    ("maxmind-mirror", "", Warning, GEOIP),
    ("publish-status-address", "", Warning, STATUS),
    ("report-node-internal-ip-address", "false", Warning, STATUS),
    ("update-status", "true", Warning, STATUS),
    ("validating-webhook", "", Note, "meshgate has no admission webhook; a mistake affects only its own Ingress, and \
        `meshctl analyze` reports it"),
    ("watch-namespace", "", Warning, ALL_NAMESPACES),
    ("watch-namespace-selector", "", Error, ALL_NAMESPACES),
];

/// The flags of a controller, by name without dashes.
#[derive(Debug, Default)]
pub struct Arguments(BTreeMap<String, String>);

impl Arguments {
    /// Reads the command line of a container in `namespace`. Returns `None` if it does not run ingress-nginx.
    pub fn of(container: &Value, namespace: &str) -> Option<Self> {
        let mut words = Vec::new();
        for word in items(&container["command"]).iter().chain(items(&container["args"])) {
            let word = word.as_str().map_or_else(|| word.to_string(), str::to_owned);
            // The script of `sh -c`.
            if word.split_whitespace().any(is_program) {
                let parts = word.split_whitespace().filter(|part| *part != "\\");
                words.extend(parts.map(|part| part.replace(['"', '\''], "")));
            } else {
                words.push(word);
            }
        }
        let image = text(&container["image"]).split('@').next().unwrap_or_default();
        let repository = image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(image, |(name, _)| name);
        let is_image = repository.trim_end_matches("-chroot").ends_with("ingress-nginx/controller");
        let start = words.iter().position(|word| is_program(word));
        let start = start.or((is_image || repository.rsplit('/').next() == Some(PROGRAM)).then_some(0))?;
        Some(Self::parse(words.into_iter().skip(start).map(|word| expand(word, container, namespace))))
    }

    fn parse(words: impl Iterator<Item = String>) -> Self {
        let (mut words, mut flags) = (words.peekable(), BTreeMap::new());
        while let Some(word) = words.next() {
            let flag = word.trim_start_matches('-');
            if flag.is_empty() || flag == word {
                continue;
            }
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (flag, words.next_if(|next| !is_among(SWITCHES, flag) && !next.starts_with('-'))),
            };
            let value = match is_among(SWITCHES, name) {
                true => value.is_none_or(|it| ["1", "t", "true"].contains(&it.to_lowercase().as_str())).to_string(),
                false => value.unwrap_or_default(),
            };
            flags.insert(name.to_owned(), value);
        }
        Arguments(flags)
    }

    /// The value of a flag, unless it is missing or empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Whether a boolean flag is set.
    pub fn is_on(&self, name: &str) -> bool {
        self.get(name) == Some("true")
    }

    /// A step for each flag that is not reproduced. Values are left out, because some are credentials.
    pub fn steps(&self) -> impl Iterator<Item = Step> {
        self.0.iter().filter_map(|(name, value)| {
            let step = |severity, message: &str| Step::new(severity, format!("--{name}"), message);
            match REPORTED.iter().find(|(known, ..)| known == name) {
                Some((_, default, severity, message)) => (value != default).then(|| step(*severity, message)),
                None if is_among(INTERNAL, name) => None,
                None if !is_among(REPRODUCED, name) => Some(step(
                    Warning,
                    "is not a flag of ingress-nginx 1.15, and is not reproduced; check what it does",
                )),
                None => value.contains('$').then(|| {
                    step(Error, "has a variable whose value is not in the manifest; complete the manifests by hand")
                }),
            }
        })
    }
}

fn is_among(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|known| known == name)
}

fn is_program(word: &str) -> bool {
    word.strip_suffix(PROGRAM).is_some_and(|folder| folder.starts_with('/') && folder.ends_with('/'))
}

/// Replaces the container's variables, as the kubelet or a shell would. A variable may use those before it.
fn expand(mut word: String, container: &Value, namespace: &str) -> String {
    /// Variables that use each other could otherwise grow exponentially.
    const MAX_GROWTH: usize = 1 << 16;
    for variable in items(&container["env"]).iter().rev() {
        let is_namespace = variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.namespace";
        let Some(value) = variable["value"].as_str().or(is_namespace.then_some(namespace)) else { continue };
        let name = text(&variable["name"]);
        for (form, end) in [(format!("$({name})"), ""), (format!("${{{name}}}"), ""), (format!("${name}/"), "/")] {
            if word.matches(&form).count().saturating_mul(value.len()) <= MAX_GROWTH {
                word = word.replace(&form, &format!("{value}{end}"));
            }
        }
    }
    // The controller does not start without this variable, so a manifest that lacks it is an excerpt.
    word.replace("$(POD_NAMESPACE)", namespace)
}
