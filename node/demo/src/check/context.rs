//! Helpers that all checks share: request builders, the admin clients, and polling for a condition.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use rustls::ClientConfig;

use super::super::admin::Admin;
use super::super::client::{ProbeRequest, trusting};
use super::super::echo::EchoBackends;
use super::super::examples::TLS_HOST;
use super::super::fleet::{Fleet, NODES, Node};
use super::super::layout::Layout;
use crate::environment::{Access, Environment, POLL};

/// The running demo, as the checks see it.
pub(super) struct CheckContext<'a> {
    /// The demo's directory.
    pub layout: &'a Layout,
    /// The peer processes.
    pub fleet: &'a Fleet,
    /// The echo backends.
    pub echoes: &'a EchoBackends,
    /// Admin APIs and addresses.
    pub access: &'a Access,
    http1: Arc<ClientConfig>,
    http2: Arc<ClientConfig>,
}

impl<'a> CheckContext<'a> {
    /// Borrows the parts of the running demo.
    ///
    /// # Errors
    /// A part that `--check` needs is not running.
    pub(super) fn new(layout: &'a Layout, stage: &'a Environment, access: &'a Access) -> anyhow::Result<Self> {
        let fresh = access.certificate.as_ref().context("no certificate was generated")?;
        Ok(CheckContext {
            layout,
            fleet: stage.fleet.as_ref().context("no peers are running")?,
            echoes: stage.echoes.as_ref().context("no echo backends are running")?,
            access,
            http1: trusting(&fresh.der, &[b"http/1.1"])?,
            http2: trusting(&fresh.der, &[b"h2"])?,
        })
    }

    /// A plain request to the shop.
    ///
    /// # Errors
    /// The listener is not bound.
    pub(super) fn shop(&self, node: Node, path: &str) -> anyhow::Result<ProbeRequest> {
        Ok(ProbeRequest::get(self.access.listeners.entry(node, "edge/web", 8080)?, "shop.example", path))
    }

    /// A request to the shop over TLS.
    ///
    /// # Errors
    /// The listener is not bound.
    pub(super) fn shop_tls(&self, node: Node, path: &str, http2: bool) -> anyhow::Result<ProbeRequest> {
        let config = if http2 { &self.http2 } else { &self.http1 };
        let address = self.access.listeners.entry(node, "edge/web", 8443)?;
        Ok(ProbeRequest::get(address, TLS_HOST, path).tls(Arc::clone(config)))
    }

    /// A request to team B's Gateway, whose service has a pod on each node.
    ///
    /// # Errors
    /// The listener is not bound.
    pub(super) fn team_b(&self, node: Node, host: &str, path: &str) -> anyhow::Result<ProbeRequest> {
        Ok(ProbeRequest::get(self.access.listeners.entry(node, "team-b/api", 8080)?, host, path))
    }

    /// A request to the listener that all Ingresses share.
    ///
    /// # Errors
    /// The listener is not bound.
    pub(super) fn ingress(&self, node: Node, host: &str, path: &str) -> anyhow::Result<ProbeRequest> {
        Ok(ProbeRequest::get(self.access.listeners.entry_of_port(node, 80)?, host, path))
    }

    /// A node's admin API.
    ///
    /// # Errors
    /// No such node.
    pub(super) fn admin(&self, node: Node) -> anyhow::Result<&Admin> {
        self.access.admins.iter().find(|admin| admin.node() == node).with_context(|| format!("no node {}", node.name))
    }

    /// The node of this name.
    ///
    /// # Errors
    /// No such node.
    pub(super) fn node(name: &str) -> anyhow::Result<Node> {
        NODES.into_iter().find(|node| node.name == name).with_context(|| format!("no node {name:?}"))
    }
}

/// Polls `look` until it succeeds. Returns its result and the time that it took.
///
/// # Errors
/// Returns the last error if `limit` passes first.
pub(super) async fn poll_until<T, F>(limit: Duration, mut look: impl FnMut() -> F) -> anyhow::Result<(T, Duration)>
where
    F: Future<Output = anyhow::Result<T>>,
{
    let start = Instant::now();
    loop {
        match look().await {
            Ok(seen) => return Ok((seen, start.elapsed())),
            Err(error) if start.elapsed() > limit => {
                return Err(error.context(format!("timed out after {:.1} s", limit.as_secs_f64())));
            }
            Err(_) => tokio::time::sleep(POLL).await,
        }
    }
}

/// Formats a duration as `1.2 ms` or `1.23 s`.
pub(super) fn format_duration(time: Duration) -> String {
    if time < Duration::from_secs(1) {
        format!("{:.1} ms", time.as_secs_f64() * 1000.0)
    } else {
        format!("{:.2} s", time.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[tokio::test]
    async fn until_waits_for_the_condition_and_no_longer() {
        let mut looks = 0;
        let (seen, took) = poll_until(Duration::from_secs(5), || {
            looks += 1;
            let now = looks;
            async move { if now < 3 { bail!("not yet") } else { Ok(now) } }
        })
        .await
        .unwrap();
        assert_eq!(seen, 3);
        assert!(took >= POLL * 2);
    }

    #[tokio::test]
    async fn until_gives_up_with_what_it_saw_last() {
        let outcome: anyhow::Result<((), Duration)> =
            poll_until(Duration::from_millis(30), || async { bail!("still on rev 7") }).await;
        let message = format!("{:#}", outcome.unwrap_err());
        assert!(message.contains("still on rev 7") && message.contains("timed out after"), "{message}");
    }

    #[test]
    fn times() {
        assert_eq!(format_duration(Duration::from_micros(1234)), "1.2 ms");
        assert_eq!(format_duration(Duration::from_millis(1234)), "1.23 s");
    }
}
