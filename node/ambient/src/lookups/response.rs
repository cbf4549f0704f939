//! Reads the addresses that a DNS response gives for the name that was asked.

use std::net::IpAddr;

use hickory_proto::op::{Message, MessageType};
use hickory_proto::rr::{Name, RData};
use serde::{Deserialize, Serialize};

/// The most addresses in one response.
pub(crate) const MAX_ADDRESSES: usize = 1024;

/// The most CNAME records that are followed.
const MAX_ALIASES: usize = 32;

/// The cluster's DNS answers for these names itself.
const CLUSTER_SUFFIX: &str = ".cluster.local";

/// Why a response is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ignored {
    Malformed,
    Oversized,
}

/// The result of a lookup. Each address counts for each host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Answer {
    pub hosts: Vec<String>,
    pub addresses: Vec<IpAddr>,
}

/// Reads a whole DNS message.
///
/// The names within a CNAME chain do not count, because the server of the first name can say anything about them. The
/// exception is an alias that the cluster's DNS makes, for an ExternalName Service or with CoreDNS's `autopath`.
pub(crate) fn read(bytes: &[u8]) -> Result<Answer, Ignored> {
    let message = Message::from_vec(bytes).map_err(|_| Ignored::Malformed)?;
    if message.metadata.message_type != MessageType::Response {
        return Err(Ignored::Malformed);
    }
    if message.answers.is_empty() {
        return Ok(Answer::default());
    }
    let [query] = message.queries.as_slice() else { return Err(Ignored::Malformed) };
    let chain = Vec::from_iter(
        std::iter::successors(Some(query.name()), |name| target_of(&message, name)).take(MAX_ALIASES + 2),
    );
    let Some(last) = chain.last().filter(|_| chain.len() <= MAX_ALIASES + 1) else { return Err(Ignored::Malformed) };
    let addresses =
        Vec::from_iter(data_of(&message, last).filter_map(RData::ip_addr).map(|address| address.to_canonical()));
    if addresses.len() > MAX_ADDRESSES {
        return Err(Ignored::Oversized);
    }
    let asked = hostname(query.name());
    let is_of_cluster = asked.as_ref().is_some_and(|host| host.ends_with(CLUSTER_SUFFIX));
    let target = chain.get(1).filter(|_| is_of_cluster).and_then(|name| hostname(name));
    Ok(Answer { hosts: asked.into_iter().chain(target).collect(), addresses })
}

fn data_of<'m>(message: &'m Message, name: &'m Name) -> impl Iterator<Item = &'m RData> {
    message.answers.iter().filter(move |record| record.name == *name).map(|record| &record.data)
}

fn target_of<'m>(message: &'m Message, alias: &'m Name) -> Option<&'m Name> {
    data_of(message, alias).find_map(|data| if let RData::CNAME(target) = data { Some(&target.0) } else { None })
}

/// A name as policies write it. Returns `None` for other characters, because a label with a dot would look like two.
fn hostname(name: &Name) -> Option<String> {
    let is_plain = |label: &[u8]| label.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte));
    let labels = Vec::from_iter(name.iter());
    let is_valid = !labels.is_empty() && labels.iter().all(|label| is_plain(label));
    String::from_utf8(labels.join(&b'.').to_ascii_lowercase()).ok().filter(|_| is_valid)
}
