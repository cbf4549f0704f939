//! Creates an Event for each pod that a label selects for the ambient mesh but that is refused, or that its node
//! fails to capture. A pod has no status that meshgate could write.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};
use meshgate_core::compile::codes;
use meshgate_core::object::{Finding, ObjectKind, ObjectRef};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::throttle::LogThrottle;
use tracing::warn;

use super::reader::explain;
use crate::LeaderHandle;
use crate::status_store::POD_LIMITED;

/// The compiler's findings that get an Event.
const REFUSALS: [&str; 2] = [codes::POD_NOT_ENROLLABLE.id, codes::ENROLLMENT_BLOCKED.id];

/// Time between two passes over the findings.
const PASS_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum Events that one pass creates.
const MAX_EVENTS: usize = 10;

/// When an Event is created again, in case that the API server has dropped it.
const REPEAT_AFTER: Duration = Duration::from_secs(30 * 60);

/// When a failed attempt is repeated.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// Creates Events while this process is the leader, until it drains.
pub async fn run(client: Client, leader: LeaderHandle, drain: Drain) {
    tokio::select! {
        () = follow(&client, &leader) => {}
        () = drain.reached(Phase::Draining) => {}
    }
}

async fn follow(client: &Client, leader: &LeaderHandle) {
    // When each finding needs its next Event.
    let mut due: BTreeMap<Finding, Instant> = BTreeMap::new();
    let failures = LogThrottle::default();
    loop {
        tokio::time::sleep(PASS_INTERVAL).await;
        let book = leader.term().map(|_| leader.book());
        let findings = book
            .map(|book| [book.compiler_findings_with(&REFUSALS), book.capture_findings()].concat())
            .unwrap_or_default();
        let now = Instant::now();
        let with_time = |finding: Finding| {
            let at = due.get(&finding).copied().unwrap_or(now);
            (finding, at)
        };
        due = findings.into_iter().filter(|finding| pod_of(finding).is_some()).map(with_time).collect();
        let next: Vec<_> = due.iter_mut().filter(|(_, at)| **at <= now).take(MAX_EVENTS).collect();
        for (finding, at) in next {
            let result = create(client, finding).await;
            *at = Instant::now() + if result.is_ok() { REPEAT_AFTER } else { RETRY_AFTER };
            if let Err(error) = result
                && let Some(suppressed) = failures.allow()
            {
                warn!(suppressed, "can't create the Event for a pod that is not enrolled: {}", explain(&error));
            }
        }
    }
}

fn pod_of(finding: &Finding) -> Option<&ObjectRef> {
    finding.object.as_ref().filter(|object| object.kind == ObjectKind::Pod)
}

/// Creates the Event for a finding, unless it exists or the pod is gone.
async fn create(client: &Client, finding: &Finding) -> kube::Result<()> {
    let Some(pod) = pod_of(finding) else { return Ok(()) };
    // `kubectl describe` finds Events by the pod's UID.
    let pods: Api<Pod> = Api::namespaced(client.clone(), &pod.namespace);
    let Some(found) = pods.get_metadata_opt(&pod.name).await? else { return Ok(()) };
    let event = event(pod, found.metadata.uid.unwrap_or_default(), finding);
    let events: Api<Event> = Api::namespaced(client.clone(), &pod.namespace);
    match events.create(&PostParams::default(), &event).await {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        result => result.map(drop),
    }
}

/// Its name depends only on its content, so that the next leader creates no duplicate.
fn event(pod: &ObjectRef, uid: String, finding: &Finding) -> Event {
    let message = format!("The pod {} ({})", finding.message, finding.code);
    let digest = blake3::hash(format!("{uid} {message}").as_bytes()).to_hex();
    let now = Time(Timestamp::now());
    Event {
        metadata: ObjectMeta { name: Some(format!("meshgate-{:.32}", digest.as_str())), ..ObjectMeta::default() },
        involved_object: ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            namespace: Some(pod.namespace.to_string()),
            name: Some(pod.name.to_string()),
            uid: Some(uid),
            ..ObjectReference::default()
        },
        type_: Some("Warning".to_owned()),
        reason: Some(if finding.code == POD_LIMITED { "CaptureLimited" } else { "NotEnrolled" }.to_owned()),
        message: Some(message),
        source: Some(EventSource { component: Some("meshgate".to_owned()), host: None }),
        first_timestamp: Some(now.clone()),
        last_timestamp: Some(now),
        count: Some(1),
        ..Event::default()
    }
}
