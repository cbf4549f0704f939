//! Clients of the API server, with every wait bounded.

use std::time::Duration;

use anyhow::Context;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use meshgate_config::Kubernetes;

/// How long a connection to the API server may take.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);

/// How long the API server may be silent within an answer to an ordinary request.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// How long one watch lasts before it is begun anew where it ended, in seconds. Also how long it
/// takes, at most, to see that its connection is dead.
pub(super) const WATCH_SECONDS: u32 = 60;

/// How long the API server may be silent on a watch: longer than one lasts.
const WATCH_SILENCE: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 15);

/// A client for reads and writes that are answered at once.
///
/// # Errors
/// The operator's: the kubeconfig, or what a pod has in its place, can't be used.
pub async fn requests(kubernetes: &Kubernetes) -> anyhow::Result<Client> {
    connect(kubernetes, ANSWER_WITHIN).await
}

/// A client for watches.
///
/// # Errors
/// As [`requests`].
pub async fn watches(kubernetes: &Kubernetes) -> anyhow::Result<Client> {
    connect(kubernetes, WATCH_SILENCE).await
}

async fn connect(kubernetes: &Kubernetes, silence: Duration) -> anyhow::Result<Client> {
    let mut config = match &kubernetes.kubeconfig {
        Some(path) => {
            let at = || format!("kubernetes.kubeconfig: {}", path.display());
            let kubeconfig = Kubeconfig::read_from(path).with_context(at)?;
            Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.with_context(at)?
        }
        None => Config::incluster().context("kubernetes: not in a pod (no service account); give `kubeconfig`")?,
    };
    // The way to the API server is the one in the configuration, whatever the environment says.
    config.proxy_url = None;
    config.connect_timeout = Some(CONNECT_WITHIN);
    config.write_timeout = Some(ANSWER_WITHIN);
    config.read_timeout = Some(silence);
    config.reset_reader_on_write = true;
    // Who asks knows how often and how long; kube's own retries would outlast a term.
    config.default_retry = false;
    Client::try_from(config).context("kubernetes: cannot make a client")
}
