//! Runs the `nft` program.

use std::io::ErrorKind;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// Timeout for one run. `nft` first lists all tables, and waits for other processes that are changing them.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Runs one transaction.
///
/// # Errors
/// `nft` or a capability is missing, or `nft` reported an error. The rules are then unchanged.
pub async fn run(text: &str) -> Result<(), String> {
    let mut nft = Command::new("nft");
    nft.args(["-f", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    let done = async {
        let mut child = nft.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // A failed write means that `nft` has exited, and its stderr says why.
            let _ = stdin.write_all(text.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let output = match tokio::time::timeout(TIMEOUT, done).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) if error.kind() == ErrorKind::NotFound => {
            return Err("the program `nft` is missing (package nftables)".to_owned());
        }
        Ok(Err(error)) => return Err(format!("cannot run `nft`: {error}")),
        Err(_) => return Err(format!("`nft` timed out after {} s", TIMEOUT.as_secs())),
    };
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(match said.contains("Operation not permitted") {
        true => NOT_PERMITTED.to_owned(),
        false => format!("`nft` rejected the rules: {}", said.lines().next().unwrap_or("no error output")),
    })
}

/// The error for a process without `NET_ADMIN`, including the remedy.
pub const NOT_PERMITTED: &str = "the capability NET_ADMIN is missing: run as root with it (manifests/components/mesh)";
