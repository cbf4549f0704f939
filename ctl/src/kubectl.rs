//! Runs kubectl within bounds, and classifies its errors.

use std::fmt;
use std::io::{self, ErrorKind};
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::timeout;

use crate::flags::Global;

/// The bounds of one command.
#[derive(Clone, Copy)]
pub struct Limits {
    /// For the whole command, which may need many requests.
    pub timeout: Duration,
    /// For its output, and for its error output.
    pub max_bytes: usize,
}

/// Why kubectl gave no result.
pub enum Error {
    /// The program is not installed.
    NoKubectl,
    /// The user lacks a permission.
    Forbidden(String),
    /// The API server does not have the kind.
    UnknownKind,
    /// Anything else, such as an API server that is down.
    Other(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::NoKubectl => f.write_str("kubectl is not installed"),
            Error::UnknownKind => f.write_str("the cluster does not have this kind"),
            Error::Forbidden(message) | Error::Other(message) => write!(f, "kubectl: {message}"),
        }
    }
}

impl Error {
    /// Classifies the error output of a command that failed.
    fn from_stderr(stderr: &[u8]) -> Self {
        let message = error_line(stderr);
        let text = String::from_utf8_lossy(stderr);
        if text.contains("(Forbidden)") {
            Error::Forbidden(message)
        } else if text.contains("doesn't have a resource type") {
            Error::UnknownKind
        } else {
            Error::Other(message)
        }
    }

    /// A message that names the command, such as `get pods`.
    pub fn in_command(&self, command: &str) -> String {
        match self {
            Error::NoKubectl => "cannot run kubectl: it is not installed".to_owned(),
            Error::UnknownKind => format!("kubectl {command}: {self}"),
            Error::Forbidden(message) | Error::Other(message) => format!("kubectl {command}: {message}"),
        }
    }
}

/// The settings with which kubectl is run.
#[derive(Clone, Debug)]
pub struct Kubectl {
    context: Option<String>,
    kubeconfig: Option<String>,
    /// The namespace that meshgate runs in.
    pub namespace: String,
}

impl Kubectl {
    /// Takes the settings from the global flags.
    pub fn new(global: &Global) -> Self {
        Kubectl {
            context: global.context.clone(),
            kubeconfig: global.kubeconfig.clone(),
            namespace: global.system_namespace.clone(),
        }
    }

    /// A kubectl command for meshgate's namespace. A later `--namespace` overrides that.
    pub fn command(&self) -> Command {
        let mut command = Command::new("kubectl");
        let flags = [("--context", &self.context), ("--kubeconfig", &self.kubeconfig)];
        for (flag, value) in flags.into_iter().filter_map(|(flag, value)| Some((flag, value.as_ref()?))) {
            command.arg(flag).arg(value);
        }
        command.args(["--namespace", &self.namespace, "--request-timeout=10s"]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// Runs `kubectl get`, in meshgate's namespace unless the arguments choose another.
    pub async fn get(&self, resource: &str, arguments: &[&str], limits: Limits) -> Result<Vec<Value>, Error> {
        objects(&self.run(&[&["get", resource, "--output=json"][..], arguments].concat(), None, limits).await?)
    }

    /// Runs kubectl and returns its output.
    pub async fn run(&self, arguments: &[&str], input: Option<&[u8]>, limits: Limits) -> Result<Vec<u8>, Error> {
        let mut command = self.command();
        command.args(arguments).stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() });
        let mut child = command.spawn().map_err(|error| match error.kind() {
            ErrorKind::NotFound => Error::NoKubectl,
            _ => Error::Other(error.to_string()),
        })?;
        let stdin = child.stdin.take();
        let stdout = read_bounded(child.stdout.take(), limits.max_bytes);
        let stderr = read_bounded(child.stderr.take(), limits.max_bytes);
        let write = async move {
            if let (Some(mut stdin), Some(input)) = (stdin, input) {
                // If kubectl exits without reading, its own message says why.
                let _ = stdin.write_all(input).await;
            }
            Ok::<(), io::Error>(())
        };
        let all = async { tokio::try_join!(write, stdout, stderr, child.wait()) };
        let ((), stdout, stderr, status) = timeout(limits.timeout, all)
            .await
            .map_err(|_| Error::Other(format!("no response within {:?}", limits.timeout)))?
            .map_err(|error| Error::Other(error.to_string()))?;
        if status.success() { Ok(stdout) } else { Err(Error::from_stderr(&stderr)) }
    }
}

async fn read_bounded(pipe: Option<impl AsyncRead + Unpin>, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(max_bytes as u64 + 1).read_to_end(&mut bytes).await?;
    }
    if bytes.len() > max_bytes {
        return Err(io::Error::other(format!("more than {} MiB of output", max_bytes >> 20)));
    }
    Ok(bytes)
}

/// Parses kubectl's JSON output, which can be nothing, a list, or a sequence of objects.
pub fn objects(output: &[u8]) -> Result<Vec<Value>, Error> {
    let mut objects = Vec::new();
    for document in serde_json::Deserializer::from_slice(output).into_iter::<Value>() {
        let mut document = document.map_err(|error| Error::Other(format!("unexpected output: {error}")))?;
        match document.get_mut("items").map(Value::take) {
            Some(Value::Array(items)) => objects.extend(items),
            Some(_) => {}
            None => objects.push(document),
        }
    }
    Ok(objects)
}

/// The line of kubectl's error output that states the error.
pub fn error_line(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes.trim_ascii());
    crate::table::clean(text.lines().next_back().unwrap_or("exited without an error message"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_classified_whatever_lines_surround_it() {
        let forbidden = b"Warning: deprecated\nError from server (Forbidden): no\nAsk your administrator\n";
        assert!(matches!(Error::from_stderr(forbidden), Error::Forbidden(_)));
        let unknown = b"error: the server doesn't have a resource type \"gateways\"\n";
        assert!(matches!(Error::from_stderr(unknown), Error::UnknownKind));
        let other = Error::from_stderr(b"retrying\nno route to host\n\n");
        assert_eq!(other.in_command("get pods"), "kubectl get pods: no route to host");
    }
}
