//! Runs the program `nft`.

use std::io::ErrorKind;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// How long it may take: it reads the names of all tables first, and waits for others who change them.
const PATIENCE: Duration = Duration::from_secs(5);

/// Runs one transaction.
///
/// # Errors
/// What is missing, or what `nft` says. Nothing was changed then.
pub async fn run(text: &str) -> Result<(), String> {
    let mut nft = Command::new("nft");
    nft.args(["-f", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    let done = async {
        let mut child = nft.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // Where it fails, the program has ended and says why.
            let _ = stdin.write_all(text.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let output = match tokio::time::timeout(PATIENCE, done).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) if error.kind() == ErrorKind::NotFound => {
            return Err("the program `nft` is missing (package nftables)".to_owned());
        }
        Ok(Err(error)) => return Err(format!("`nft` can't be run: {error}")),
        Err(_) => return Err(format!("`nft` did not end in {} s", PATIENCE.as_secs())),
    };
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(match said.contains("Operation not permitted") {
        true => NOT_PERMITTED.to_owned(),
        false => format!("`nft` refuses the rules: {}", said.lines().next().unwrap_or("without a word")),
    })
}

/// What a process without the right may do about it.
pub const NOT_PERMITTED: &str = "the capability NET_ADMIN is missing: run as root with it (manifests/components/mesh)";
