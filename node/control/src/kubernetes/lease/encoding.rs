//! Converts between the election's record and a Lease object.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use meshgate_core::replica::LeaseRecord;

use super::{HANDOVER, LEASE};
use crate::kubernetes::view::MANAGED_BY;

/// Annotation that counts renewals. The Lease's timestamps are informational only.
const RENEWALS: &str = "meshgate.dev/renewals";

/// The metadata of the Lease or the epoch's ConfigMap, for a write over `version`.
pub(super) fn meta(name: &str, version: Option<String>, annotations: BTreeMap<String, String>) -> ObjectMeta {
    ObjectMeta {
        name: Some(name.to_owned()),
        resource_version: version,
        labels: Some([(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned())].into()),
        annotations: Some(annotations).filter(|annotations| !annotations.is_empty()),
        ..ObjectMeta::default()
    }
}

/// Encodes the record as a Lease. The timestamps are for other tools; meshgate only compares records.
pub(super) fn lease(
    record: &LeaseRecord,
    duration: Duration,
    version: Option<String>,
    acquired: bool,
    handover: Option<String>,
) -> Lease {
    let now = MicroTime(Timestamp::now());
    let holder = if record.node.is_empty() { String::new() } else { format!("{}/{}", record.node, record.instance) };
    let spec = LeaseSpec {
        holder_identity: Some(holder),
        lease_duration_seconds: i32::try_from(duration.as_secs()).ok(),
        acquire_time: acquired.then(|| now.clone()),
        renew_time: Some(now),
        lease_transitions: i32::try_from(record.transitions).ok(),
        ..LeaseSpec::default()
    };
    let handover = handover.map(|handover| (HANDOVER.to_owned(), handover));
    let annotations = handover.into_iter().chain([(RENEWALS.to_owned(), record.renewals.to_string())]).collect();
    Lease { metadata: meta(LEASE, version, annotations), spec: Some(spec) }
}

/// Decodes a Lease. A change of holder, renewal count or transition count yields a different record.
pub(super) fn record(lease: &Lease) -> LeaseRecord {
    let spec = lease.spec.clone().unwrap_or_default();
    let holder = spec.holder_identity.unwrap_or_default();
    let (node, instance) = holder.split_once('/').unwrap_or((holder.as_str(), ""));
    let renewals = lease.metadata.annotations.as_ref().and_then(|annotations| annotations.get(RENEWALS));
    LeaseRecord {
        node: node.to_owned(),
        instance: instance.to_owned(),
        renewals: renewals.and_then(|renewals| renewals.parse().ok()).unwrap_or(0),
        transitions: spec.lease_transitions.and_then(|count| u64::try_from(count).ok()).unwrap_or(0),
    }
}

/// The duration that the holder wrote into the Lease, up to the longest that can be configured.
pub(super) fn stated_duration(lease: &Lease) -> Duration {
    let seconds = lease.spec.as_ref().and_then(|spec| u64::try_from(spec.lease_duration_seconds?).ok());
    Duration::from_secs(seconds.unwrap_or(0)).min(meshgate_config::Lease::MAX_DURATION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_comes_back_from_a_lease() {
        for (node, instance) in [("node-a", "00000000000000ff"), ("", "")] {
            let written = LeaseRecord { node: node.into(), instance: instance.into(), renewals: 41, transitions: 7 };
            let lease = lease(&written, Duration::from_secs(15), Some("9".into()), true, None);
            assert_eq!((record(&lease), stated_duration(&lease).as_secs()), (written, 15));
            assert_eq!(lease.metadata.resource_version.as_deref(), Some("9"));
        }
        assert_eq!(record(&Lease::default()).node, "", "nobody holds a Lease that says nothing");
    }
}
