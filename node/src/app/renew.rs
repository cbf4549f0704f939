//! Obtains a node's certificate from a reconciler, and renews it at half of its lifetime.
//!
//! While renewal is unavailable, the node raises an alarm and accepts expired peer certificates for a limited time.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_config::{Config, Kubernetes};
use meshgate_identity::join::{self, JoinError};
use meshgate_identity::{InstanceId, NodeCredentials, NodeIdentity, NodeKey, NodeName, Trust, TrustFile};
use meshgate_replica::gossip::Members;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::timer;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tracing::{error, info, warn};

/// Interval for checking the certificate's age and the trust ConfigMap.
const CHECK: Duration = Duration::from_secs(2);
/// Delay before retrying a failed renewal.
const RETRY: Duration = Duration::from_secs(60);
/// Time between attempts to join again after the node's Node was deleted.
const REJOIN_PAUSE: Duration = Duration::from_secs(10);
/// How long a node hears no reconciler before it joins again, in case the mesh refuses its certificate.
const ISOLATION_TIME: Duration = Duration::from_secs(60);
/// How long expired certificates are still accepted after renewal recovers. This gives the other nodes time to retry,
/// and the kubelet time to replace expired tokens.
const RECOVERY: Duration = Duration::from_secs(300);

/// The fraction of its lifetime after which a certificate is renewed, less up to [`JITTER`] to spread the load. It must
/// not exceed one half: a node that renewed just before the last reconciler died then notices the outage before any
/// peer's certificate expires.
const RENEW_AT: f64 = 0.5;
const JITTER: f64 = 0.1;

/// The environment variables in which the kubelet gives the address of the reconcilers' Service.
const SERVICE_HOST: &str = "MESHGATE_RECONCILER_SERVICE_HOST";
const SERVICE_PORT: &str = "MESHGATE_RECONCILER_SERVICE_PORT_JOIN";

/// Asks reconcilers for certificates.
#[derive(Clone)]
pub(super) struct Joiner {
    node: NodeName,
    instance: InstanceId,
    run: PathBuf,
    token: PathBuf,
    trust: PathBuf,
    /// Join addresses from the configuration and the environment.
    known: Vec<SocketAddr>,
    port: u16,
}

impl Joiner {
    pub(super) fn new(config: &Config, kubernetes: &Kubernetes, instance: InstanceId) -> Self {
        let variable = |name| std::env::var(name).ok();
        let host: Option<IpAddr> = variable(SERVICE_HOST).and_then(|host| host.parse().ok());
        let port = variable(SERVICE_PORT).and_then(|port| port.parse().ok());
        let service = host.zip(port).map(|(host, port)| SocketAddr::new(host, port));
        Joiner {
            node: NodeName::from(config.node.as_str()),
            instance,
            run: config.run.clone(),
            token: kubernetes.token.clone(),
            trust: kubernetes.trust.clone(),
            known: kubernetes.join.into_iter().chain(service).collect(),
            port: config.ports.join,
        }
    }

    /// Joins the mesh described by `trust` through the first reconciler that responds, and saves the credentials.
    pub(super) async fn join(
        &self,
        trust: &TrustFile,
        before: Option<&NodeCredentials>,
        reconcilers: &[SocketAddr],
    ) -> Result<(NodeCredentials, Vec<SocketAddr>), JoinError> {
        let refused = |error: String| JoinError::Refused(error);
        let token = std::fs::read_to_string(&self.token).map_err(|error| {
            let path = self.token.display();
            refused(format!("the projected service account token {path}: {error}; is it mounted?"))
        })?;
        let roots = trust.trust().map_err(|error| refused(error.to_string()))?;
        let key = NodeKey::generate().map_err(|error| refused(error.to_string()))?;
        let mut addresses: Vec<SocketAddr> = Vec::new();
        for address in self.known.iter().chain(&trust.join).chain(reconcilers) {
            if !addresses.contains(address) {
                addresses.push(*address);
            }
        }
        let mut failed = Vec::new();
        for address in addresses {
            match join::join(address, &roots, &key, token.trim(), self.instance).await {
                Ok(answer) if answer.node == self.node => {
                    let joined = NodeCredentials::new(trust, &answer.node, &answer.certificate, &key, before);
                    let joined = joined.map_err(|error| refused(error.to_string()))?.by_token(&token);
                    if let Err(error) = joined.write(&self.run) {
                        warn!("cannot save the join credentials; the node must join again after a restart: {error}");
                    }
                    return Ok((joined, answer.seeds));
                }
                Ok(answer) => {
                    let why = format!("the token belongs to node {}, but `node` is set to {}", answer.node, self.node);
                    return Err(refused(why));
                }
                // A refusal is final. Only unavailability is a reason to try the next reconciler.
                Err(JoinError::Refused(why)) => return Err(refused(format!("{address}: {why}"))),
                Err(JoinError::Unavailable(why)) => failed.push(why),
            }
        }
        if failed.is_empty() {
            failed.push("no reconciler's address is known: is there a Service meshgate-reconciler?".to_owned());
        }
        Err(JoinError::Unavailable(failed.join("; ")))
    }
}

/// Accepts expired certificates while renewal is unavailable, and reports that in a metric and the log.
#[derive(Clone)]
pub(super) struct RenewalAlarm {
    trust: Trust,
    gauge: Gauge,
    /// When the alarm clears, unless it is raised again first.
    over: Arc<Mutex<Option<Instant>>>,
}

impl RenewalAlarm {
    pub(super) fn new(trust: Trust, registry: &mut Registry) -> Self {
        let gauge = Gauge::default();
        // metrics.md#certificates: gauge
        let help = "1 while expired node certificates are accepted because renewal is failing";
        registry.register("meshgate_expired_certificates_accepted", help, gauge.clone());
        RenewalAlarm { trust, gauge, over: Arc::default() }
    }

    /// Reports that renewal is unavailable.
    pub(super) fn raise(&self, why: &str) {
        *self.over() = None;
        self.gauge.set(1);
        if !self.trust.accept_expired(true) {
            error!(
                "certificate renewal is failing; expired peer certificates are accepted for 72 h, \
                 then peer connections will fail: {why}"
            );
        }
    }

    /// Reports that a renewal succeeded or was explicitly refused. The alarm clears after [`RECOVERY`].
    pub(super) fn begin_recovery(&self) {
        self.over().get_or_insert_with(|| Instant::now() + RECOVERY);
    }

    /// Clears the alarm when it is due. Runs until [`Phase::Cut`].
    pub(super) async fn watch(self, drain: Drain) {
        let mut checks = timer::every(CHECK);
        loop {
            tokio::select! {
                () = drain.reached(Phase::Cut) => return,
                _ = checks.tick() => self.clear_if_due(Instant::now()),
            }
        }
    }

    fn clear_if_due(&self, now: Instant) {
        if self.over().take_if(|over| *over <= now).is_some() && self.trust.accept_expired(false) {
            self.gauge.set(0);
            info!("certificate renewal has recovered; expired certificates are no longer accepted");
        }
    }

    fn over(&self) -> MutexGuard<'_, Option<Instant>> {
        self.over.lock()
    }
}

/// Renews the certificate of a node that has joined.
#[derive(Clone)]
pub(super) struct Renewal {
    identity: NodeIdentity,
    joiner: Joiner,
    joined: NodeCredentials,
    renew_at: f64,
    rejoin_at: Instant,
    /// When it last heard a reconciler, or last tried to join again.
    isolated_since: Instant,
}

impl Renewal {
    pub(super) fn new(identity: NodeIdentity, joiner: Joiner, joined: NodeCredentials) -> Self {
        Renewal {
            identity,
            joiner,
            joined,
            renew_at: renew_at(),
            rejoin_at: Instant::now(),
            isolated_since: Instant::now(),
        }
    }

    /// Runs until [`Phase::Cut`].
    pub(super) async fn run(
        mut self,
        alarm: RenewalAlarm,
        failures: Counter,
        members: watch::Receiver<Arc<Members>>,
        drain: Drain,
    ) {
        let (mut not_before, mut failing) = (Instant::now(), false);
        let mut checks = timer::every(CHECK);
        loop {
            self.follow_trust();
            self.rejoin_if_removed(&members).await;
            let due = self.identity.is_due(self.renew_at);
            if due && Instant::now() >= not_before {
                match self.renew(&members).await {
                    Ok(()) => {
                        info!(node = %self.identity.node(), "node certificate renewed");
                        failing = false;
                        alarm.begin_recovery();
                    }
                    Err(error) => {
                        failures.inc();
                        not_before = Instant::now() + RETRY;
                        match std::mem::replace(&mut failing, true) {
                            false => warn!("node certificate not renewed; retrying: {error}"),
                            true => tracing::debug!("node certificate still not renewed: {error}"),
                        }
                        match error {
                            JoinError::Unavailable(why) => alarm.raise(&why),
                            JoinError::Refused(_) => alarm.begin_recovery(),
                        }
                    }
                }
            }
            tokio::select! {
                () = drain.reached(Phase::Cut) => return,
                _ = checks.tick() => {}
            }
        }
    }

    /// Joins again if the certificate may be for a Node that was deleted.
    ///
    /// No peer tells a removed node so, but the kubelet's next token names the new Node. A restore of etcd brings a
    /// Node back with its UID, and then silence is the only sign. Nodes that were removed together still hear each
    /// other, so only reconcilers count.
    async fn rejoin_if_removed(&mut self, members: &watch::Receiver<Arc<Members>>) {
        if members.borrow().alive().any(|member| member.facts.roles.reconciler) {
            self.isolated_since = Instant::now();
        }
        if Instant::now() < self.rejoin_at {
            return;
        }
        let has_new_node =
            std::fs::read_to_string(&self.joiner.token).is_ok_and(|token| !self.joined.is_for_node_of(&token));
        let reason = if has_new_node || self.identity.is_revoked() {
            "the certificate is not for the current Node"
        } else if self.isolated_since.elapsed() >= ISOLATION_TIME {
            "no reconciler responds to gossip"
        } else {
            return;
        };
        match self.renew(members).await {
            Ok(()) => info!(node = %self.identity.node(), "joined again, because {reason}"),
            Err(error) => meshgate_runtime::warn_throttled!("{reason}, and joining again failed; retrying: {error}"),
        }
        self.isolated_since = Instant::now();
        self.rejoin_at = Instant::now() + REJOIN_PAUSE;
    }

    /// Adopts the roots in the mounted trust ConfigMap, which change during a CA rotation.
    fn follow_trust(&mut self) {
        let mounted = TrustFile::read(&self.joiner.trust).ok().flatten();
        let Some(mounted) = mounted.filter(|trust| trust.mesh_id == self.joined.mesh_id()) else { return };
        let followed = mounted.certificates().and_then(|roots| self.identity.trust().replace(&roots));
        match followed {
            Ok(false) => return,
            Ok(true) => {
                info!(roots = ?self.identity.trust().roots(), "rotating the mesh's CA: updated the trusted roots")
            }
            Err(error) => {
                return meshgate_runtime::warn_throttled!("cannot use the roots in the trust ConfigMap: {error}");
            }
        }
        self.joined = self.joined.believing(&mounted);
        if let Err(error) = self.joined.write(&self.joiner.run) {
            warn!("cannot save the mesh's root certificates: {error}");
        }
    }

    async fn renew(&mut self, members: &watch::Receiver<Arc<Members>>) -> Result<(), JoinError> {
        let mounted = TrustFile::read(&self.joiner.trust).ok().flatten();
        let kept = self.joined.trust_file();
        let trust = match mounted {
            Some(trust) if trust.mesh_id == kept.mesh_id => trust,
            Some(trust) => {
                let why = format!(
                    "the trust ConfigMap is for mesh {}, but this process belongs to mesh {}; restart it to switch",
                    trust.mesh_id, kept.mesh_id
                );
                return Err(JoinError::Refused(why));
            }
            None => kept,
        };
        let reconcilers: Vec<SocketAddr> = {
            let members = members.borrow();
            let alive = members.alive().filter(|member| member.facts.roles.reconciler);
            alive.map(|member| SocketAddr::new(member.facts.tunnel.ip(), self.joiner.port)).collect()
        };
        let (joined, _) = self.joiner.join(&trust, Some(&self.joined), &reconcilers).await?;
        self.identity.replace(&joined).map_err(|error| JoinError::Refused(error.to_string()))?;
        (self.joined, self.renew_at) = (joined, renew_at());
        Ok(())
    }
}

fn renew_at() -> f64 {
    RENEW_AT - rand::random::<f64>() * JITTER
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_certificates_are_believed_until_all_had_time_to_renew() {
        let trust = Trust::new("m", &[]).unwrap();
        let alarm = RenewalAlarm::new(trust.clone(), &mut Registry::default());
        let believes = |after: Duration| {
            alarm.clear_if_due(Instant::now() + after);
            let believes = trust.accept_expired(true);
            trust.accept_expired(believes);
            believes
        };
        alarm.begin_recovery();
        assert!(!believes(RECOVERY), "nobody has raised it");
        alarm.raise("the API server is away");
        assert!(believes(RECOVERY * 10));
        alarm.begin_recovery();
        assert!(believes(RECOVERY / 2), "others have not tried again yet");
        alarm.raise("away again");
        assert!(believes(RECOVERY * 10));
        alarm.begin_recovery();
        assert!(!believes(RECOVERY * 2));
    }
}
