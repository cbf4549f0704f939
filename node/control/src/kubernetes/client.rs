//! API server clients, with their timeouts and retry delays.

use std::time::Duration;

use anyhow::Context;
use backon::{BackoffBuilder as _, ExponentialBuilder};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use meshgate_config::Kubernetes;

use super::retry_after;

/// Connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Read and write timeout of ordinary requests.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Duration of one watch request in seconds, after which it is resumed. This also bounds the time to notice a dead
/// connection.
pub(super) const WATCH_SECONDS: u32 = 60;

/// Read timeout of watches. It must exceed the duration of a watch request.
const WATCH_READ_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 15);

/// Delays between failed reads: 50 to 100 ms at first, doubling up to 2.5 to 5 s. The jitter adds up to 100 %.
pub(super) const READ_BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(Duration::from_millis(2500))
    .with_jitter()
    .without_max_times();

/// Upper bound of [`READ_BACKOFF`], including jitter.
pub(super) const MAX_READ_DELAY: Duration = Duration::from_secs(5);

/// Delay before retrying a write: `first`, doubled for each of `failures`, up to `max`. It has no jitter, because only
/// the leader writes.
pub(super) fn write_delay(first: Duration, failures: u32, max: Duration) -> Duration {
    let backoff = ExponentialBuilder::new().with_min_delay(first).with_max_delay(max).with_max_times(16);
    backoff.build().nth(failures as usize).unwrap_or(max)
}

/// A client for ordinary reads and writes.
///
/// # Errors
/// The kubeconfig or the in-cluster configuration is unusable.
pub async fn requests(kubernetes: &Kubernetes) -> anyhow::Result<Client> {
    connect(kubernetes, RESPONSE_TIMEOUT).await
}

/// A client for watches.
///
/// # Errors
/// As [`requests`].
pub async fn watches(kubernetes: &Kubernetes) -> anyhow::Result<Client> {
    connect(kubernetes, WATCH_READ_TIMEOUT).await
}

async fn connect(kubernetes: &Kubernetes, silence: Duration) -> anyhow::Result<Client> {
    let config = match &kubernetes.kubeconfig {
        Some(path) => {
            let at = || format!("kubernetes.kubeconfig: {}", path.display());
            let kubeconfig = Kubeconfig::read_from(path).with_context(at)?;
            Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.with_context(at)?
        }
        None => Config::incluster()
            .context("kubernetes: not running in a pod (no service account); set `kubernetes.kubeconfig`")?,
    };
    with_timeouts(config, silence)
}

/// A client for ordinary requests by a process that has no configuration file.
///
/// # Errors
/// The process does not run in a pod.
pub fn in_pod() -> anyhow::Result<Client> {
    with_timeouts(Config::incluster().context("not running in a pod with a service account")?, RESPONSE_TIMEOUT)
}

fn with_timeouts(mut config: Config, silence: Duration) -> anyhow::Result<Client> {
    // Ignore proxy settings from the environment.
    config.proxy_url = None;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.write_timeout = Some(RESPONSE_TIMEOUT);
    config.read_timeout = Some(silence);
    config.reset_reader_on_write = true;
    // Callers do their own retries; those of `kube` would outlast a term.
    config.default_retry = false;
    Client::try_from(config).map(retry_after::honouring).context("kubernetes: cannot create a client")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_delays_grow_within_bounds() {
        let delays: Vec<_> = READ_BACKOFF.build().take(100).collect();
        assert!((50..=100).contains(&delays[0].as_millis()));
        assert!(delays[6..].iter().all(|delay| (MAX_READ_DELAY / 2..=MAX_READ_DELAY).contains(delay)));
        assert!(delays[6..].iter().any(|delay| *delay != delays[99]), "no jitter");
    }

    #[test]
    fn write_delays_double_up_to_the_maximum() {
        let delay = |failures| write_delay(Duration::from_millis(250), failures, Duration::from_secs(60)).as_millis();
        assert_eq!([0, 1, 7, 8, u32::MAX].map(delay), [250, 500, 32_000, 60_000, 60_000]);
    }
}
