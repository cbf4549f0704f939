//! What this peer tells the others by gossip.

use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use meshgate_config::{Config, Role};
use meshgate_control::LeaderHandle;
use meshgate_core::snapshot::HeadId;
use meshgate_identity::{NodeIdentity, Workloads};
use meshgate_replica::gossip::{Cluster, Facts, LeaderClaim, Roles};
use meshgate_replica::replicate::Applied;
use meshgate_runtime::drain::{Drain, Phase};
use tokio::sync::watch;

use super::ready::Ready;
use crate::admin::{Readiness, short_root};

/// How often it is looked whether certificates are by the present CA.
const SETTLED: Duration = Duration::from_secs(1);
/// How often it is looked at what changes without a word, such as certificates. A new head, a term and the end are told
/// at once.
const LOOK: Duration = Duration::from_millis(250);
/// The same until this peer is ready.
const LOOK_FIRST: Duration = Duration::from_millis(50);

/// Unless something was told just before: everyone tells everyone, which is most of what a change costs when many
/// follow each other.
const PAUSE: Duration = Duration::from_millis(200);

/// What is known before anything ran.
pub(super) fn initial(config: &Config, identity: &NodeIdentity) -> Facts {
    Facts {
        node: identity.node().clone(),
        instance: identity.instance(),
        tunnel: config.at(config.ports.tunnel),
        more_addresses: config.more_addresses.clone(),
        sync: config.at(config.ports.sync),
        admin: config.admin().to_string(),
        roles: Roles { gateway: config.has(Role::Gateway), reconciler: config.has(Role::Reconciler) },
        head: HeadId::default(),
        roots: String::new(),
        leader: None,
        ready: false,
        draining: false,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cert_not_after: not_after(identity),
        authorities: identity.trust().roots(),
        settled: false,
        tls_hosts: true,
    }
}

fn not_after(identity: &NodeIdentity) -> u64 {
    identity.not_after().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Keeps the facts true.
pub(super) struct Publisher {
    pub cluster: Cluster,
    pub identity: NodeIdentity,
    pub workloads: Workloads,
    pub base: Facts,
    pub applied: watch::Receiver<Option<Arc<Applied>>>,
    pub leader: Option<LeaderHandle>,
    pub readiness: Arc<Ready>,
    pub drain: Drain,
}

impl Publisher {
    /// Runs until the process is cut.
    pub(super) async fn run(mut self) {
        let mut told: Option<(Facts, Instant)> = None;
        let mut settled_at: Option<Instant> = None;
        loop {
            // It costs a signature for each certificate while the mesh changes its CA.
            if settled_at.is_none_or(|at| at.elapsed() >= SETTLED) {
                self.base.settled = self.settled();
                settled_at = Some(Instant::now());
            }
            let mut facts = self.now();
            let mut look = if facts.ready { LOOK } else { LOOK_FIRST };
            if let Some((last, at)) = told.as_ref().filter(|(last, at)| last.head != facts.head && at.elapsed() < PAUSE)
            {
                (facts.head, facts.roots) = (last.head, last.roots.clone());
                look = look.min(PAUSE.saturating_sub(at.elapsed()));
            }
            let draining = facts.draining;
            if told.as_ref().is_none_or(|(last, _)| *last != facts) {
                self.cluster.publish(|published| *published = facts.clone());
                told = Some((facts, Instant::now()));
            }
            tokio::select! {
                changed = self.applied.changed() => if changed.is_err() { return },
                Some(()) = news(&mut self.leader) => {}
                () = tokio::time::sleep(look) => {}
                () = self.drain.reached(Phase::Lead), if !draining => {}
                () = self.drain.reached(Phase::Cut) => return,
            }
        }
    }

    fn now(&mut self) -> Facts {
        let mut facts = self.base.clone();
        if let Some(applied) = self.applied.borrow_and_update().as_ref() {
            facts.head = applied.id();
            facts.roots = short_root(applied.head.roots());
        }
        let term = self.leader.as_ref().and_then(LeaderHandle::term);
        facts.leader =
            term.map(|term| LeaderClaim { epoch: term.epoch, node: facts.node.clone(), since_ms: term.since_ms });
        facts.ready = self.readiness.not_ready().is_none();
        facts.draining = self.drain.phase() > Phase::Serving;
        facts.cert_not_after = not_after(&self.identity);
        facts.authorities = self.identity.trust().roots();
        facts
    }

    /// Whether nothing here is by another authority than the one that signs now.
    fn settled(&self) -> bool {
        let trust = self.identity.trust();
        let head =
            self.applied.borrow().as_ref().is_none_or(|applied| trust.is_current(applied.head.leader_certificate()));
        head && self.identity.is_current() && self.workloads.are_current()
    }
}

/// Returns when this process has begun or ended to lead; `None` where it never leads.
async fn news(leader: &mut Option<LeaderHandle>) -> Option<()> {
    leader.as_mut()?.changed().await;
    Some(())
}
