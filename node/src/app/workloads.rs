//! Maintains the workload certificates of this node's pods, and issues them to other nodes if this process has the CA.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshgate_config::Config;
use meshgate_core::table::{PodSet, Table};
use meshgate_identity::{Account, MeshCa, NodeKey, NodeName, WORKLOAD_LIFE, WorkloadCertificate, Workloads};
use meshgate_replica::gossip::Members;
use meshgate_replica::replicate::{
    Applied, ForwardError, ForwardHandler, ISSUE, MAX_ISSUED, MeshRpcClient, decode_issue, encode_issue,
};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use super::enrollment::{Enrollment, Issuer};

/// Interval for checking which certificates need renewal.
const CHECK: Duration = Duration::from_secs(60);
/// Timeout for a request to a reconciler.
const ISSUE_WAIT: Duration = Duration::from_secs(3);
/// The first and the maximum retry delay.
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// Loads the certificates that an earlier process saved. Only nodes that cannot issue their own save them.
pub(super) fn load_saved(config: &Config, member: &Enrollment) -> Workloads {
    let run = matches!(member.issuer, Issuer::Reconciler(_)).then(|| config.run.clone());
    let workloads = Workloads::new(member.identity.trust(), run);
    if let Err(error) = workloads.load() {
        warn!("the saved workload certificates are unusable; requesting new ones: {error}");
    }
    workloads
}

/// The issuer of certificates for this node's pods.
pub(super) enum Certifier {
    /// This process.
    Own(MeshCa),
    /// A reconciler.
    Reconcilers(MeshRpcClient, watch::Receiver<Arc<Members>>),
}

/// Keeps a certificate for each service account that has a pod on this node.
pub(super) struct WorkloadCertifier {
    pub node: NodeName,
    pub workloads: Workloads,
    pub certifier: Certifier,
    pub table: Arc<ArcSwap<Table>>,
    /// Signals changes of the table.
    pub applied: watch::Receiver<Option<Arc<Applied>>>,
}

impl WorkloadCertifier {
    /// Runs until [`Phase::Cut`]. A passive process keeps the certificates that it has, and leaves the file alone.
    pub(super) async fn run(mut self, drain: Drain, handover: Handover) {
        let (mut accounts, mut pods) = (BTreeSet::new(), self.table.load().population());
        let (mut first, mut failures) = (true, 0);
        loop {
            tokio::select! {
                () = drain.reached(Phase::Cut) => return,
                () = handover.active() => {}
            }
            let now = self.table.load().population();
            if first || !now.same(&pods) {
                accounts = accounts_on(&now, &self.node);
                (pods, first) = (now, false);
            }
            let wait = match self.refresh(&accounts).await {
                Ok(()) => {
                    failures = 0;
                    CHECK
                }
                Err(error) => {
                    let wait = RETRY.0.saturating_mul(1 << failures.min(10)).min(RETRY.1);
                    failures += 1;
                    if failures % 60 == 7 {
                        warn!("pods on this node have no workload certificates; retrying: {error:#}");
                    } else {
                        debug!("no certificates for pods of this node yet: {error:#}");
                    }
                    wait
                }
            };
            tokio::select! {
                () = drain.reached(Phase::Cut) => return,
                changed = self.applied.changed(), if failures == 0 => if changed.is_err() { return },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    async fn refresh(&self, accounts: &BTreeSet<Account>) -> anyhow::Result<()> {
        let lacking = self.workloads.lacking(accounts);
        self.workloads.replace(accounts, Vec::new())?;
        for wanted in lacking.chunks(MAX_ISSUED) {
            let keys = wanted.iter().map(|_| NodeKey::generate()).collect::<Result<Vec<_>, _>>()?;
            let request = |(account, key): (&Account, &NodeKey)| {
                let csr = key.signing_request()?;
                anyhow::Ok((account.clone(), Bytes::from(csr)))
            };
            let requests = wanted.iter().zip(&keys).map(request).collect::<anyhow::Result<Vec<_>>>()?;
            let issued = self.certified(&requests).await?;
            let certificates = issued.iter().filter_map(|(account, certificate)| {
                let (_, key) = wanted.iter().zip(&keys).find(|(wanted, _)| *wanted == account)?;
                Some(WorkloadCertificate::new(self.workloads.mesh_id(), account, certificate, key))
            });
            let certificates = certificates.collect::<Result<Vec<_>, _>>()?;
            let count = certificates.len();
            self.workloads.replace(accounts, certificates)?;
            info!(count, "obtained certificates for service accounts of pods on this node");
            anyhow::ensure!(count == wanted.len(), "{} certificates were not issued", wanted.len() - count);
        }
        Ok(())
    }

    async fn certified(&self, requests: &[(Account, Bytes)]) -> anyhow::Result<Vec<(Account, Bytes)>> {
        let (caller, members) = match &self.certifier {
            Certifier::Own(ca) => {
                let sign = |(account, csr): &(Account, Bytes)| {
                    let certificate = ca.sign_workload(account, csr, WORKLOAD_LIFE)?;
                    anyhow::Ok((account.clone(), Bytes::copy_from_slice(&certificate)))
                };
                return requests.iter().map(sign).collect();
            }
            Certifier::Reconcilers(caller, members) => (caller, members.borrow().clone()),
        };
        let leader = members.leader().map(|claim| claim.node);
        let mut reconcilers: Vec<_> = members.alive().filter(|member| member.facts.roles.reconciler).collect();
        // Ask the leader first, because it is the first to know of new pods.
        reconcilers.sort_by_key(|member| Some(&member.facts.node) != leader.as_ref());
        let mut failed = None;
        for member in reconcilers {
            let asked =
                caller.forward(&member.facts.node, member.facts.sync, ISSUE, encode_issue(requests), ISSUE_WAIT);
            match asked.await.and_then(decode_issue) {
                Ok(issued) => return Ok(issued),
                Err(error) => failed = Some(error),
            }
        }
        Err(failed.context("no live reconciler is known")?.into())
    }
}

fn accounts_on(pods: &PodSet, node: &NodeName) -> BTreeSet<Account> {
    pods.on(&node.0).map(|(pod, workload)| Account::new(&pod.namespace, &workload.service_account)).collect()
}

/// Issues certificates for the pods of other nodes, and delegates all other calls.
pub(super) struct IssuingHandler {
    pub ca: MeshCa,
    pub table: Arc<ArcSwap<Table>>,
    pub others: Arc<dyn ForwardHandler>,
}

impl ForwardHandler for IssuingHandler {
    fn forward(&self, peer: &NodeName, method: &str, body: Bytes) -> BoxFuture<'static, Result<Bytes, ForwardError>> {
        if method != ISSUE {
            return self.others.forward(peer, method, body);
        }
        Box::pin(std::future::ready(self.issue(peer, body)))
    }
}

impl IssuingHandler {
    fn issue(&self, peer: &NodeName, body: Bytes) -> Result<Bytes, ForwardError> {
        // Check against the replicated state, so that a compromised node cannot get certificates for other nodes' pods.
        let accounts = accounts_on(&self.table.load().population(), peer);
        let mut issued = Vec::new();
        for (account, csr) in decode_issue(body)? {
            let certificate = match accounts.contains(&account) {
                true => self.ca.sign_workload(&account, &csr, WORKLOAD_LIFE).map_err(|error| error.to_string()),
                false => Err("the service account has no pod on that node".to_owned()),
            };
            match certificate {
                Ok(certificate) => issued.push((account, Bytes::copy_from_slice(&certificate))),
                Err(why) => debug!(node = %peer, %account, "no certificate: {why}"),
            }
        }
        Ok(encode_issue(&issued))
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::resource::Resource;
    use meshgate_core::snapshot::{Key, Kind, SnapshotId, Workload};

    use super::*;
    use crate::admin::leader::NeverLeads;
    use meshgate_identity::CaFiles;

    #[tokio::test]
    async fn a_node_gets_certificates_for_accounts_of_its_own_pods_only() {
        let files = CaFiles::generate().unwrap();
        let ca = MeshCa::open(&files, &files.certificate, "test").unwrap();
        let pod = |name: &str, node: &str, account: &str| {
            let (node, service_account) = (node.to_owned(), account.to_owned());
            let workload = Workload { node, service_account, ..Workload::default() };
            (Key::new(Kind::Workload, "shop", name), Some(Arc::new(Resource::Pod(Arc::new(workload.into())))))
        };
        let pods = [pod("cart-1", "n1", "cart"), pod("cart-2", "n1", "cart"), pod("bank", "n2", "bank")];
        let (table, _) = Table::default().apply(SnapshotId { epoch: 1, rev: 1 }, &pods);
        let issuing =
            IssuingHandler { ca, table: Arc::new(ArcSwap::from_pointee(table)), others: Arc::new(NeverLeads) };
        let csr = Bytes::from(NodeKey::generate().unwrap().signing_request().unwrap());
        let wanted = ["cart", "bank", "default"].map(|name| (Account::new("shop", name), csr.clone()));
        for (node, account) in [("n1", Some("cart")), ("n2", Some("bank")), ("n3", None)] {
            let answer = issuing.forward(&node.into(), ISSUE, encode_issue(&wanted)).await.unwrap();
            let issued: Vec<_> = decode_issue(answer).unwrap().into_iter().map(|(account, _)| account).collect();
            let expected: Vec<_> = account.map(|name| Account::new("shop", name)).into_iter().collect();
            assert_eq!(issued, expected, "{node}");
        }
        assert!(issuing.forward(&"n1".into(), "wait", Bytes::new()).await.is_err(), "is not for it to answer");
    }
}
