//! Commits nftables transactions by netlink. Nothing is read from the kernel, so the cost does not depend on the rules
//! of other programs.

use std::io;
use std::time::Duration;

use meshgate_ambient::netlink::nftables::commit;
use rustix::io::Errno;

use super::NOT_PERMITTED;

/// Timeout for one transaction. The kernel makes it wait for those of other programs.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Commits one transaction.
///
/// # Errors
/// A capability is missing or the kernel rejected the transaction, and the rules are unchanged. Or it timed out, and
/// may still take effect.
pub(super) async fn run(transaction: &[u8]) -> Result<(), String> {
    let transaction = transaction.to_vec();
    let committed = tokio::task::spawn_blocking(move || commit(&transaction));
    let Ok(joined) = tokio::time::timeout(TIMEOUT, committed).await else {
        return Err(format!("the nftables transaction timed out after {} s", TIMEOUT.as_secs()));
    };
    joined.map_err(io::Error::other).flatten().map_err(|error| match Errno::from_io_error(&error) {
        Some(Errno::PERM) => NOT_PERMITTED.to_owned(),
        Some(Errno::PROTONOSUPPORT | Errno::OPNOTSUPP | Errno::NOENT) => {
            format!("the kernel rejected the nftables rules; it needs nf_tables, nft_nat and nft_chain_nat: {error}")
        }
        _ => format!("the kernel rejected the nftables rules: {error}"),
    })
}
