//! Starts the demo's backends and peers, waits until they are ready, and shuts them down.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures_util::future::join_all;
use meshgate_config::Ports;

use super::admin::Admin;
use super::certificate::SelfSigned;
use super::echo::EchoBackends;
use super::fleet::{Fleet, NODES, tail};
use super::layout::Layout;
use super::{examples, manifest, preflight};
use crate::listeners::Listeners;

/// How long the peers may take until all are ready.
const READY_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the peers may then take to agree on one revision.
const AGREE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which conditions are polled.
pub(crate) const POLL: Duration = Duration::from_millis(20);

/// The running backends and peers.
#[derive(Default)]
pub(crate) struct Environment {
    /// The echo backends; none with the user's own directory.
    pub echoes: Option<EchoBackends>,
    /// The peers.
    pub fleet: Option<Fleet>,
}

/// The clients and addresses for talking to the running demo.
pub(crate) struct Access {
    /// Admin APIs, in the order of the nodes.
    pub admins: Vec<Admin>,
    /// Where Gateways listen.
    pub listeners: Listeners,
    /// The generated certificate, or `None` with the user's own directory.
    pub certificate: Option<SelfSigned>,
}

impl Environment {
    /// Starts everything and waits until it serves.
    ///
    /// # Errors
    /// An address is in use, or a peer exits or is not ready in time. The error includes the last lines of its log.
    pub(crate) async fn start(&mut self, layout: &Layout) -> anyhow::Result<Access> {
        let fresh = if layout.own_source() { Some(examples::unpack(layout)?) } else { None };
        let documents = manifest::of_folder(layout.source())?;
        let ports = Ports::default();
        preflight::check(&preflight::needs(ports, &manifest::ports(&documents)))?;
        if layout.own_source() {
            self.echoes = Some(EchoBackends::start(manifest::backends(&documents)?).await?);
        }
        layout.write_configs()?;
        let fleet = self.fleet.insert(Fleet::start(&binary()?, layout)?);
        let admins = NODES.into_iter().map(|node| Admin::new(node, ports)).collect::<anyhow::Result<Vec<_>>>()?;
        all_ready(&admins, fleet, layout).await?;
        let places = agreed(&admins).await?;
        Ok(Access { admins, listeners: places, certificate: fresh })
    }

    /// Stops everything and waits until it has exited.
    pub(crate) async fn stop(self) {
        if let Some(fleet) = self.fleet {
            fleet.stop().await;
        }
        if let Some(echoes) = self.echoes {
            echoes.stop().await;
        }
    }
}

/// The path of this program, which also runs the peers.
fn binary() -> anyhow::Result<std::path::PathBuf> {
    std::env::current_exe().context("cannot find the path of this program")
}

async fn all_ready(admins: &[Admin], fleet: &Fleet, layout: &Layout) -> anyhow::Result<()> {
    let start = Instant::now();
    loop {
        let ready = join_all(admins.iter().map(Admin::ready)).await;
        if ready.iter().all(|ready| *ready) {
            return Ok(());
        }
        fleet.all_alive(layout)?;
        if start.elapsed() > READY_TIMEOUT {
            let mut message = format!("not ready after {} s:", READY_TIMEOUT.as_secs());
            for (admin, _) in admins.iter().zip(ready).filter(|(_, ready)| !ready) {
                let reason = match admin.status().await {
                    Ok(status) => status.not_ready_reason,
                    Err(error) => format!("{error:#}"),
                };
                let end = log_end(&layout.log(admin.node()));
                message.push_str(&format!("\n{}: {reason}; last lines of its log:\n{end}", admin.node().name));
            }
            bail!(message);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// The last lines of a log, or the reason why it cannot be read.
pub(crate) fn log_end(path: &Path) -> String {
    tail(path).unwrap_or_else(|error| format!("(cannot read {}: {error:#})", path.display()))
}

/// Waits until all peers serve the same revision from the same leader, and returns their listener addresses.
async fn agreed(admins: &[Admin]) -> anyhow::Result<Listeners> {
    let start = Instant::now();
    loop {
        let all = join_all(admins.iter().map(Admin::status)).await;
        let known: Vec<_> = all.iter().flatten().collect();
        let same = known.len() == admins.len()
            && known.iter().all(|status| {
                status.head.is_some() && status.head == known[0].head && status.leader == known[0].leader
            })
            && !known[0].leader.is_empty();
        if same {
            let bounds = admins
                .iter()
                .zip(all)
                .map(|(admin, status)| (admin.node(), status.map(|status| status.bound).unwrap_or_default()));
            return Ok(Listeners::new(bounds.collect()));
        }
        if start.elapsed() > AGREE_TIMEOUT {
            let said: Vec<String> = admins
                .iter()
                .zip(all)
                .map(|(admin, status)| match status {
                    Ok(status) => {
                        let head = status.head.unwrap_or_default();
                        format!(
                            "{} serves {}/{} from leader {:?}",
                            admin.node().name,
                            head.epoch,
                            head.rev,
                            status.leader
                        )
                    }
                    Err(error) => format!("{error:#}"),
                })
                .collect();
            bail!("the peers do not agree after {} s: {}", AGREE_TIMEOUT.as_secs(), said.join("; "));
        }
        tokio::time::sleep(POLL).await;
    }
}
