//! The forwarded call with which a node requests workload certificates from the holder of the mesh's CA. Request and
//! response have the same format.

use bytes::Bytes;
use meshgate_identity::Account;
use meshgate_proto::replication as pb;
use prost::Message;

use super::types::ForwardError;

/// The call's method name.
pub const ISSUE: &str = "issue";

/// Maximum service accounts in one call.
pub const MAX_ISSUED: usize = 64;

/// Encodes signing requests (PKCS#10, DER) or certificates (X.509, DER), each with its service account.
pub fn encode_issue<'a>(accounts: impl IntoIterator<Item = &'a (Account, Bytes)>) -> Bytes {
    let message = |(account, der): &(Account, Bytes)| {
        let (namespace, name) = (account.namespace().to_owned(), account.name().to_owned());
        pb::issued::Account { namespace, name, der: der.clone() }
    };
    pb::Issued { accounts: accounts.into_iter().map(message).collect() }.encode_to_vec().into()
}

/// Decodes the output of [`encode_issue`].
///
/// # Errors
/// The body is malformed, or has more than [`MAX_ISSUED`] entries.
pub fn decode_issue(body: Bytes) -> Result<Vec<(Account, Bytes)>, ForwardError> {
    let message = pb::Issued::decode(body).map_err(|error| ForwardError::Invalid(error.to_string()))?;
    if message.accounts.len() > MAX_ISSUED {
        return Err(ForwardError::Invalid(format!("more than {MAX_ISSUED} certificates in one call")));
    }
    Ok(message.accounts.into_iter().map(|one| (Account::new(&one.namespace, &one.name), one.der)).collect())
}
