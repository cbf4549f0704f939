//! Explains whether EgressPolicies let a pod reach a server outside the cluster.

use std::net::IpAddr;

use ipnet::IpNet;
use meshgate_proto::admin::egress_client::EgressClient;
use meshgate_proto::admin::{EgressRuleRef, ExplainEgressRequest, ExplainEgressResponse, ExplainRequest};
use meshgate_wire::admin_messages;
use serde_json::{Value, json};

use crate::connect::{MAX_RESPONSE_SIZE, Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::flags::Format;
use crate::human;
use crate::manifests::Manifests;
use crate::screen::{Screen, note};
use crate::table::{Cell, Tint, plain};

pub(super) const HELP: &str = "\
If an EgressPolicy selects the client, a host that no route names counts as outside the cluster.
No name is looked up, and the pod network's policies are not checked.

Examples:
  meshctl explain https://api.payments.example --service-account shop/checkout
  meshctl explain udp://10.20.0.5:8125 --service-account shop/checkout -l app=checkout -f deploy/";

/// Whether a pod asks for a URL such as `udp://host:8125`, which only EgressPolicies can explain.
pub(super) fn is_not_http(request: &ExplainRequest) -> bool {
    has_client(request) && ["tcp://", "udp://"].iter().any(|scheme| request.url.starts_with(scheme))
}

fn has_client(request: &ExplainRequest) -> bool {
    !(request.source.is_empty() && request.service_account.is_empty())
}

fn question(request: &ExplainRequest) -> Result<ExplainEgressRequest, String> {
    let (scheme, rest) = request.url.split_once("://").unwrap_or_default();
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let authority = authority.rsplit('@').next().unwrap_or_default();
    let parsed: http::uri::Authority =
        authority.parse().map_err(|_| format!("{authority:?} is not HOST or HOST:PORT"))?;
    let scheme = scheme.to_ascii_lowercase();
    let port = match scheme.as_str() {
        _ if authority != parsed.host() => parsed.port_u16().ok_or("the port must be from 1 to 65535")?,
        "http" | "ws" => 80,
        "https" | "wss" => 443,
        _ => return Err(format!("the URL needs a port, as in {scheme}://{authority}:5432")),
    };
    let mut question = ExplainEgressRequest::default();
    question.source.clone_from(&request.source);
    question.service_account.clone_from(&request.service_account);
    question.host = parsed.host().trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
    question.port = port.into();
    question.protocol = if scheme == "udp" { "UDP" } else { "TCP" }.to_owned();
    Ok(question)
}

fn invalid(error: String) -> Failure {
    Failure::Usage(format!("invalid request: {error}"))
}

/// What EgressPolicies say about a client and a server.
pub(super) struct Answer {
    question: ExplainEgressRequest,
    response: ExplainEgressResponse,
    is_offline: bool,
}

impl Answer {
    /// Asks the manifests or else a peer. Fails unless the client is a pod and the server is outside the cluster.
    pub(super) async fn ask(
        mesh: &Mesh,
        manifests: Option<&Manifests>,
        request: &ExplainRequest,
        labels: Vec<String>,
    ) -> Result<Self, Failure> {
        let mut question = question(request).map_err(invalid)?;
        question.labels = labels;
        let answer = Answer::fetch(mesh, manifests, question).await?;
        answer.obstacle().map_or(Ok(answer), |obstacle| Err(Failure::Usage(obstacle)))
    }

    /// Returns `None` if EgressPolicies cannot concern the request, or the peer does not know them.
    pub(super) async fn if_outside(
        mesh: &Mesh,
        manifests: Option<&Manifests>,
        request: &ExplainRequest,
    ) -> Result<Option<Self>, Failure> {
        let question = question(request).ok().filter(|_| has_client(request) && request.gateway.is_empty());
        let Some(question) = question else { return Ok(None) };
        match Answer::fetch(mesh, manifests, question).await {
            Err(Failure::Older(_) | Failure::Usage(_)) => Ok(None),
            answer => Ok(Some(answer?).filter(|answer| answer.obstacle().is_none())),
        }
    }

    async fn fetch(
        mesh: &Mesh,
        manifests: Option<&Manifests>,
        question: ExplainEgressRequest,
    ) -> Result<Self, Failure> {
        let response = match manifests {
            Some(manifests) => admin_messages::explain_egress(&manifests.table, &question).map_err(invalid)?,
            None => {
                let client = |channel| EgressClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);
                let ask = async |channel| client(channel).explain_egress(question.clone()).await;
                mesh.call_channel(RESPONSE_TIMEOUT, ask).await?
            }
        };
        Ok(Answer { question, response, is_offline: manifests.is_some() })
    }

    /// Why EgressPolicies do not apply, or their verdict cannot be told.
    fn obstacle(&self) -> Option<String> {
        match self.response.verdict.as_str() {
            "inside" => Some(format!("{} is in the cluster, so EgressPolicies do not apply to it", self.question.host)),
            "no_pod" => Some(format!("no known pod has the address {}; use --service-account", self.question.source)),
            _ if self.has_policies() && self.address().is_none() && !self.question.host.contains('.') => Some(format!(
                "EgressPolicies see {} only with the search domain that completes it; give its full name",
                self.question.host
            )),
            _ => None,
        }
    }

    /// Whether a policy selects the client.
    pub(super) fn has_policies(&self) -> bool {
        !self.response.policies.is_empty()
    }

    /// Points to `--egress` below the explanation of routes, if the client's namespace has EgressPolicies.
    pub(super) fn mention(&self) {
        if self.has_policies() || !self.response.other_policies.is_empty() {
            let host = &self.question.host;
            note(&format!("If {host} is outside the cluster, --egress shows what the namespace's EgressPolicies say."));
        }
    }

    /// Prints the verdict. It is a finding if the policies deny the traffic.
    pub(super) fn print(&self, screen: &Screen) -> Result<Outcome, Failure> {
        let response = &self.response;
        match screen.format {
            Format::Json | Format::Yaml => screen.document(&self.document())?,
            Format::Name => match &response.rule {
                Some(rule) => screen.names([rule.policy.clone()])?,
                None => screen.names(response.policies.clone())?,
            },
            Format::Table | Format::Wide | Format::Markdown => screen.lines(&self.lines())?,
        }
        self.caveats().for_each(|caveat| note(&caveat));
        Ok(Outcome::finding_if(response.verdict == "denied"))
    }

    /// It has the fields of every explanation, so that a script can read both.
    fn document(&self) -> Value {
        let ExplainEgressResponse { client, verdict, rule, policies, audit, possible, mode, .. } = &self.response;
        let egress = json!({
            "host": self.question.host, "port": self.question.port, "protocol": self.question.protocol,
            "verdict": verdict, "rule": rule, "policies": policies, "audit": audit, "possible": possible,
            "missingRule": self.missing_rule(), "mode": mode,
        });
        json!({"head": null, "client": client, "refused": null, "reason": null, "explained": [], "egress": egress})
    }

    fn lines(&self) -> Vec<Vec<Cell>> {
        let ExplainEgressRequest { host, port, protocol, .. } = &self.question;
        let response = &self.response;
        let policies = response.policies.join(", ");
        let verdict = match &response.rule {
            Some(rule) if response.audit => Cell::new(format!("allowed by {}, in audit mode", place(rule)), Tint::Good),
            Some(rule) => Cell::new(format!("allowed by {}", place(rule)), Tint::Good),
            None if !self.has_policies() => Cell::new("allowed, because no EgressPolicy selects the pod", Tint::Good),
            None if response.audit => Cell::new(format!("would be denied by {policies}, in audit mode"), Tint::Warn),
            None => Cell::new(format!("denied by {policies}"), Tint::Bad),
        };
        let server = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let mut lines =
            vec![super::client_line(&response.client), vec![plain(format!("{protocol} {server}:")), verdict]];
        for rule in &response.possible {
            let list = |items: &[String]| human::some_of(&Vec::from_iter(items.iter().map(String::as_str)));
            let condition = match self.address() {
                Some(_) => format!("the pod has got this address for {}", list(&rule.hosts)),
                None => format!("its address is in {}", list(&rule.networks)),
            };
            lines.push(vec![plain(format!("  but {} allows it if {condition}", place(rule)))]);
        }
        if let Some(rule) = self.missing_rule() {
            lines.extend([
                Vec::new(),
                vec![plain("To allow it, add this to spec.allow:")],
                vec![plain(format!("- {rule}"))],
            ]);
        }
        lines
    }

    fn address(&self) -> Option<IpAddr> {
        self.question.host.parse().ok()
    }

    /// The rule that would allow the traffic, as YAML, if the policies lack one.
    fn missing_rule(&self) -> Option<String> {
        let ExplainEgressRequest { host, port, protocol, .. } = &self.question;
        let servers = match self.address() {
            Some(address) => format!("networks: [\"{}\"]", IpNet::from(address.to_canonical())),
            None if host.contains('_') => "networks: [ITS_ADDRESSES]".to_owned(),
            None => format!("hosts: [{host}]"),
        };
        let suffix = if protocol == "UDP" { "/udp" } else { "" };
        (self.has_policies() && self.response.rule.is_none()).then(|| format!("{{{servers}, ports: [{port}{suffix}]}}"))
    }

    /// Why the pod's traffic may be treated otherwise.
    fn caveats(&self) -> impl Iterator<Item = String> {
        let response = &self.response;
        let cause = match response.mode.as_str() {
            "strict" => None,
            "permissive" => Some("the pod is permissive, so its traffic leaves unchecked while its gateway is down"),
            _ if self.is_offline => Some("these files do not enroll the pod, and outside the mesh nothing is denied"),
            _ => Some("the pod is not in the ambient mesh, so nothing is denied"),
        };
        let not_strict = cause.filter(|_| self.has_policies()).map(|cause| {
            format!("warning: {cause}; EgressPolicies need the label meshgate.dev/mesh=strict on its namespace")
        });
        let others = human::some_of(&Vec::from_iter(response.other_policies.iter().map(String::as_str)));
        let unlabeled = (response.lacks_labels && !response.other_policies.is_empty())
            .then(|| format!("warning: {others} may select the real pod; give its labels with --labels"));
        not_strict.into_iter().chain(unlabeled)
    }
}

/// `egresspolicy/shop/checkout#0`
fn place(rule: &EgressRuleRef) -> String {
    format!("{}#{}", rule.policy, rule.index)
}
