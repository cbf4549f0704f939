//! A node's certificate from a reconciler: joining, and renewing at half of its life. While nobody can
//! renew, certificates that have ended are believed for a while, with an alarm.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_config::{Config, Kubernetes};
use meshgate_identity::join::{self, JoinError};
use meshgate_identity::{InstanceId, Joined, NodeIdentity, NodeKey, NodeName, Trust, TrustFile};
use meshgate_replica::gossip::Members;
use meshgate_runtime::drain::{Drain, Phase};
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tracing::{error, info, warn};

/// How often the clock and the trust ConfigMap are looked at.
const CHECK: Duration = Duration::from_secs(2);
/// How soon a failed renewal is tried again.
const RETRY: Duration = Duration::from_secs(60);
/// For how long ended certificates are believed after one could be renewed: until all others have tried again, and the
/// kubelet has replaced tokens that have ended too.
const RECOVERY: Duration = Duration::from_secs(300);

/// A certificate is renewed when this part of its life is gone, up to [`JITTER`] earlier, so that not
/// all nodes come at once. Half at the latest: whoever has just renewed when the last reconciler dies
/// then begins to believe ended certificates no later than others' certificates end.
const RENEW_AT: f64 = 0.5;
const JITTER: f64 = 0.1;

/// The environment in which the kubelet tells where the Service of the reconcilers is.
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
    /// Where to ask, by configuration and environment.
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

    /// Joins the mesh that is trusted, at the first reconciler that answers, and keeps what it got.
    pub(super) async fn join(
        &self,
        trust: &TrustFile,
        before: Option<&Joined>,
        reconcilers: &[SocketAddr],
    ) -> Result<(Joined, Vec<SocketAddr>), JoinError> {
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
                    let joined = Joined::new(trust, &answer.node, &answer.certificate, &key, before);
                    let joined = joined.map_err(|error| refused(error.to_string()))?.by_token(&token);
                    if let Err(error) = joined.write(&self.run) {
                        warn!("what was got by joining is not kept, a restart will have to join again: {error}");
                    }
                    return Ok((joined, answer.seeds));
                }
                Ok(answer) => {
                    let why = format!("the token is of node {}, `node` says {}", answer.node, self.node);
                    return Err(refused(why));
                }
                // Another one may know better only if this one did not know.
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

/// Believes ended certificates while nobody can renew, and says so.
#[derive(Clone)]
pub(super) struct Alarm {
    trust: Trust,
    gauge: Gauge,
    /// When it is over, unless it is raised again before.
    over: Arc<Mutex<Option<Instant>>>,
}

impl Alarm {
    pub(super) fn new(trust: Trust, registry: &mut Registry) -> Self {
        let gauge = Gauge::default();
        let help = "1 while node certificates that have ended are believed, because none can be renewed";
        registry.register("meshgate_expired_certificates_accepted", help, gauge.clone());
        Alarm { trust, gauge, over: Arc::default() }
    }

    /// Nobody can renew.
    pub(super) fn raise(&self, why: &str) {
        *self.over() = None;
        self.gauge.set(1);
        if !self.trust.accept_expired(true) {
            error!(
                "no certificate can be renewed; those that end are believed for 72 h more, then the mesh ends: {why}"
            );
        }
    }

    /// Somebody could, or was refused by who decides; it goes on for [`RECOVERY`].
    pub(super) fn calm(&self) {
        self.over().get_or_insert_with(|| Instant::now() + RECOVERY);
    }

    /// Ends it when it is time, until the process is cut.
    pub(super) async fn watch(self, drain: Drain) {
        loop {
            tokio::select! {
                () = drain.reached(Phase::Cut) => return,
                () = tokio::time::sleep(CHECK) => self.look(Instant::now()),
            }
        }
    }

    fn look(&self, now: Instant) {
        if self.over().take_if(|over| *over <= now).is_some() && self.trust.accept_expired(false) {
            self.gauge.set(0);
            info!("certificates can be renewed again; ended ones are not believed any more");
        }
    }

    fn over(&self) -> MutexGuard<'_, Option<Instant>> {
        self.over.lock()
    }
}

/// Keeps a joined node's certificate fresh.
#[derive(Clone)]
pub(super) struct Renewal {
    identity: NodeIdentity,
    joiner: Joiner,
    joined: Joined,
    renew_at: f64,
}

impl Renewal {
    pub(super) fn new(identity: NodeIdentity, joiner: Joiner, joined: Joined) -> Self {
        Renewal { identity, joiner, joined, renew_at: renew_at() }
    }

    /// Runs until the process is cut.
    pub(super) async fn run(
        mut self,
        alarm: Alarm,
        failures: Counter,
        members: watch::Receiver<Arc<Members>>,
        drain: Drain,
    ) {
        let mut not_before = Instant::now();
        loop {
            self.follow_trust();
            let due = self.identity.spent() >= self.renew_at || !self.identity.is_current();
            if due && Instant::now() >= not_before {
                match self.renew(&members).await {
                    Ok(()) => {
                        info!(node = %self.identity.node(), "node certificate renewed");
                        alarm.calm();
                    }
                    Err(error) => {
                        failures.inc();
                        not_before = Instant::now() + RETRY;
                        warn!("node certificate not renewed; trying again: {error}");
                        match error {
                            JoinError::Unavailable(why) => alarm.raise(&why),
                            JoinError::Refused(_) => alarm.calm(),
                        }
                    }
                }
            }
            tokio::select! {
                () = drain.reached(Phase::Cut) => return,
                () = tokio::time::sleep(CHECK) => {}
            }
        }
    }

    /// Believes whom the mounted ConfigMap names, while the mesh changes its CA.
    fn follow_trust(&mut self) {
        let mounted = TrustFile::read(&self.joiner.trust).ok().flatten();
        let Some(mounted) = mounted.filter(|trust| trust.mesh_id == self.joined.mesh_id()) else { return };
        let followed = mounted.certificates().and_then(|roots| self.identity.trust().replace(&roots));
        match followed {
            Ok(false) => return,
            Ok(true) => info!(roots = ?self.identity.trust().roots(), "the mesh's CA changes"),
            Err(error) => return warn!("the roots of the trust ConfigMap: {error}"),
        }
        self.joined = self.joined.believing(&mounted);
        if let Err(error) = self.joined.write(&self.joiner.run) {
            warn!("the mesh's roots are not kept for a restart: {error}");
        }
    }

    async fn renew(&mut self, members: &watch::Receiver<Arc<Members>>) -> Result<(), JoinError> {
        let mounted = TrustFile::read(&self.joiner.trust).ok().flatten();
        let kept = self.joined.trust_file();
        let trust = match mounted {
            Some(trust) if trust.mesh_id == kept.mesh_id => trust,
            Some(trust) => {
                let why = format!(
                    "the trust ConfigMap is of mesh {}, this process of {}: to move, restart it",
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
        let alarm = Alarm::new(trust.clone(), &mut Registry::default());
        let believes = |after: Duration| {
            alarm.look(Instant::now() + after);
            let believes = trust.accept_expired(true);
            trust.accept_expired(believes);
            believes
        };
        alarm.calm();
        assert!(!believes(RECOVERY), "nobody has raised it");
        alarm.raise("the API server is away");
        assert!(believes(RECOVERY * 10));
        alarm.calm();
        assert!(believes(RECOVERY / 2), "others have not tried again yet");
        alarm.raise("away again");
        assert!(believes(RECOVERY * 10));
        alarm.calm();
        assert!(!believes(RECOVERY * 2));
    }
}
