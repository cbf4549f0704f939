//! Reaches a peer in a Kubernetes cluster through a `kubectl port-forward` that runs until the subcommand ends.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use crate::flags::Global;

/// Timeout for a kubectl command, and for a port forward to start.
const KUBECTL: Duration = Duration::from_secs(10);
/// The admin port of a peer.
const PORT: u16 = 15000;
/// Label selector for the pods of all peers.
const PODS: &str = "app.kubernetes.io/part-of=meshgate";
/// Maximum number of pods to try.
const TRIES: usize = 5;

/// The settings with which kubectl is run.
#[derive(Clone, Debug)]
pub struct Kubectl {
    context: Option<String>,
    kubeconfig: Option<String>,
    namespace: String,
}

/// A running port forward. Dropping it stops kubectl.
pub struct Forward {
    /// The local address to connect to.
    pub address: String,
    _kubectl: Child,
    /// Must stay open: kubectl prints a line for each connection and exits if that fails.
    _output: Lines<BufReader<ChildStdout>>,
}

impl Kubectl {
    /// Takes the settings from the global flags.
    pub fn new(global: &Global) -> Self {
        let (context, kubeconfig) = (global.context.clone(), global.kubeconfig.clone());
        Kubectl { context, kubeconfig, namespace: global.system_namespace.clone() }
    }

    /// A kubectl command for meshgate's namespace. A later `--namespace` overrides that.
    pub fn kubectl(&self) -> Command {
        let mut command = Command::new("kubectl");
        let flags = [("--context", &self.context), ("--kubeconfig", &self.kubeconfig)];
        for (flag, value) in flags.into_iter().filter_map(|(flag, value)| Some((flag, value.as_ref()?))) {
            command.arg(flag).arg(value);
        }
        command.args(["--namespace", &self.namespace, "--request-timeout=10s"]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// Forwards a local port to a peer, preferring one that is ready.
    ///
    /// # Errors
    /// A message for the user if kubectl is missing, cannot reach the cluster, or finds no peer.
    pub async fn forward(&self) -> Result<Forward, String> {
        let pods = self.pods().await?;
        let mut last = format!("no running pod with label {PODS} in namespace {}", self.namespace);
        for pod in pods.iter().take(TRIES) {
            match self.forward_to(pod).await {
                Ok(forward) => return Ok(forward),
                Err(error) => last = format!("{pod}: {error}"),
            }
        }
        Err(last)
    }

    /// Names of the peers' pods, ready ones first.
    async fn pods(&self) -> Result<Vec<String>, String> {
        let ready =
            r#"{range .items[*]}{.metadata.name}{" "}{.status.conditions[?(@.type=="Ready")].status}{"\n"}{end}"#;
        let mut command = self.kubectl();
        command.args(["get", "pods", "-l", PODS, "--field-selector=status.phase=Running", "-o"]);
        command.arg(format!("jsonpath={ready}"));
        let output = timeout(KUBECTL, command.output()).await;
        let output = output.map_err(|_| format!("kubectl did not respond within {KUBECTL:?}"))?;
        let output = output.map_err(|error| format!("cannot run kubectl: {error}"))?;
        if !output.status.success() {
            return Err(format!("kubectl get pods: {}", first_line(&output.stderr)));
        }
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let mut pods: Vec<(bool, String)> = text
            .lines()
            .filter_map(|line| line.split_once(' '))
            .map(|(name, ready)| (ready.trim() != "True", name.to_owned()))
            .collect();
        pods.sort();
        Ok(pods.into_iter().map(|(_, name)| name).collect())
    }

    async fn forward_to(&self, pod: &str) -> Result<Forward, String> {
        let mut command = self.kubectl();
        // Let kubectl pick a free local port, because several meshctl processes may run at once.
        command.args(["port-forward", "--address=127.0.0.1", &format!("pod/{pod}"), &format!(":{PORT}")]);
        let mut kubectl = command.spawn().map_err(|error| format!("cannot run kubectl: {error}"))?;
        let lines = kubectl.stdout.take().map(|stdout| BufReader::new(stdout).lines());
        let mut lines = lines.ok_or("cannot read the output of kubectl")?;
        match timeout(KUBECTL, lines.next_line()).await {
            Ok(Ok(Some(line))) => match forwarded(&line) {
                Some(address) => Ok(Forward { address, _kubectl: kubectl, _output: lines }),
                None => Err(format!("unexpected output from kubectl port-forward: {line:?}")),
            },
            Ok(_) => {
                let output = timeout(KUBECTL, kubectl.wait_with_output()).await;
                let stderr = output.ok().and_then(Result::ok).map(|output| output.stderr).unwrap_or_default();
                Err(format!("kubectl port-forward: {}", first_line(&stderr)))
            }
            Err(_) => Err(format!("kubectl port-forward did not start within {KUBECTL:?}")),
        }
    }
}

/// The address in `Forwarding from 127.0.0.1:41321 -> 15000`.
fn forwarded(line: &str) -> Option<String> {
    let address = line.strip_prefix("Forwarding from ")?.split(' ').next()?;
    address.parse::<std::net::SocketAddr>().ok().map(|address| address.to_string())
}

/// The line of kubectl's error output that states the error.
pub fn first_line(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    crate::table::clean(text.lines().next_back().unwrap_or("exited without an error message"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forwarded_address_is_read() {
        assert_eq!(forwarded("Forwarding from 127.0.0.1:41321 -> 15000").unwrap(), "127.0.0.1:41321");
        assert_eq!(forwarded("error: lost connection"), None);
        assert_eq!(forwarded("Forwarding from nowhere"), None);
    }
}
