//! Certificates for a node's pods, asked of who holds the mesh's CA: a forwarded call, whose question and answer
//! look alike.

use bytes::Bytes;
use meshgate_identity::Account;
use meshgate_proto::replication as pb;
use prost::Message;

use super::types::ForwardError;

/// The call's name.
pub const ISSUE: &str = "issue";

/// Accounts in one call.
pub const MAX_ISSUED: usize = 64;

/// Signing requests (PKCS#10, DER) or certificates (X.509, DER) by account, as they travel.
pub fn encode_issue<'a>(accounts: impl IntoIterator<Item = &'a (Account, Bytes)>) -> Bytes {
    let message = |(account, der): &(Account, Bytes)| {
        let (namespace, name) = (account.namespace().to_owned(), account.name().to_owned());
        pb::issued::Account { namespace, name, der: der.clone() }
    };
    pb::Issued { accounts: accounts.into_iter().map(message).collect() }.encode_to_vec().into()
}

/// Reads them.
///
/// # Errors
/// They make no sense, or are too many.
pub fn decode_issue(body: Bytes) -> Result<Vec<(Account, Bytes)>, ForwardError> {
    let message = pb::Issued::decode(body).map_err(|error| ForwardError::Invalid(error.to_string()))?;
    if message.accounts.len() > MAX_ISSUED {
        return Err(ForwardError::Invalid(format!("more than {MAX_ISSUED} certificates in one call")));
    }
    Ok(message.accounts.into_iter().map(|one| (Account::new(&one.namespace, &one.name), one.der)).collect())
}
