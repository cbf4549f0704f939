//! Creates Events for what no status shows: a pod that a label selects for the ambient mesh but that is refused or not
//! captured, and a route whose requests go to a standby.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, Client};
use meshgate_core::compile::codes;
use meshgate_core::object::{Finding, ObjectKind};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::throttle::LogThrottle;
use tracing::warn;

use super::raw::Raw;
use super::reader::explain;
use crate::LeaderHandle;
use crate::standby_use::STANDBY_IN_USE;
use crate::status_store::POD_LIMITED;

pub(super) const NORMAL: &str = "Normal";
pub(super) const WARNING: &str = "Warning";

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
        let of_pods = book.map(|book| [book.compiler_findings_with(&REFUSALS), book.capture_findings()].concat());
        let is_about_pod = |finding: &Finding| finding.object.as_ref().is_some_and(|it| it.kind == ObjectKind::Pod);
        let of_routes = book.into_iter().flat_map(|book| book.passing_findings());
        let findings = of_pods.into_iter().flatten().filter(is_about_pod).chain(of_routes);
        let now = Instant::now();
        let with_time = |finding: Finding| {
            let at = due.get(&finding).copied().unwrap_or(now);
            (finding, at)
        };
        due = findings.map(with_time).collect();
        let next: Vec<_> = due.iter_mut().filter(|(_, at)| **at <= now).take(MAX_EVENTS).collect();
        for (finding, at) in next {
            let result = report(client, finding).await;
            *at = Instant::now() + if result.is_ok() { REPEAT_AFTER } else { RETRY_AFTER };
            if let Err(error) = result
                && let Some(suppressed) = failures.allow()
            {
                warn!(suppressed, "can't create the Event for {}: {}", finding.code, explain(&error));
            }
        }
    }
}

/// Creates the Event for a finding, unless it exists or its object is gone.
async fn report(client: &Client, finding: &Finding) -> kube::Result<()> {
    let Some(object) = &finding.object else { return Ok(()) };
    let kind = GroupVersionKind::gvk(object.kind.group(), object.kind.versions()[0], object.kind.name());
    let resource = ApiResource::from_gvk_with_plural(&kind, object.kind.plural());
    // `kubectl describe` finds Events by the object's UID.
    let api: Api<Raw> = Api::namespaced_with(client.clone(), &object.namespace, &resource);
    let Some(found) = api.get_metadata_opt(&object.name).await? else { return Ok(()) };
    let (reason, message) = match finding.code {
        STANDBY_IN_USE => ("StandbyInUse", format!("{}: {} ({})", finding.field, finding.message, finding.code)),
        POD_LIMITED => ("CaptureLimited", format!("The pod {} ({})", finding.message, finding.code)),
        _ => ("NotEnrolled", format!("The pod {} ({})", finding.message, finding.code)),
    };
    let mut event = event(&resource, &found.metadata, WARNING, reason, message);
    if object.kind == ObjectKind::Pod {
        // The name depends only on the content, so that the next leader creates no duplicate.
        let content =
            format!("{} {}", found.metadata.uid.unwrap_or_default(), event.message.as_deref().unwrap_or_default());
        let name = format!("meshgate-{:.32}", blake3::hash(content.as_bytes()).to_hex().as_str());
        event.metadata = ObjectMeta { name: Some(name), ..ObjectMeta::default() };
    }
    create(client, &event).await
}

/// Creates an Event, unless it has a name that exists.
pub(super) async fn create(client: &Client, event: &Event) -> kube::Result<()> {
    let namespace = event.involved_object.namespace.as_deref().unwrap_or_default();
    match Api::<Event>::namespaced(client.clone(), namespace).create(&PostParams::default(), event).await {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        result => result.map(drop),
    }
}

/// An Event about an object. `severity` is [`NORMAL`] or [`WARNING`].
pub(super) fn event(
    resource: &ApiResource,
    object: &ObjectMeta,
    severity: &str,
    reason: &str,
    message: String,
) -> Event {
    let now = Time(Timestamp::now());
    Event {
        metadata: ObjectMeta { generate_name: Some("meshgate-".to_owned()), ..ObjectMeta::default() },
        involved_object: ObjectReference {
            api_version: Some(resource.api_version.clone()),
            kind: Some(resource.kind.clone()),
            namespace: object.namespace.clone(),
            name: object.name.clone(),
            uid: object.uid.clone(),
            ..ObjectReference::default()
        },
        type_: Some(severity.to_owned()),
        reason: Some(reason.to_owned()),
        message: Some(message),
        source: Some(EventSource { component: Some("meshgate".to_owned()), host: None }),
        first_timestamp: Some(now.clone()),
        last_timestamp: Some(now),
        count: Some(1),
        ..Event::default()
    }
}
