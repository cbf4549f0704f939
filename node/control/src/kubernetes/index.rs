//! Watches objects that are not compiled, such as Nodes, and keeps one value for each of them by name.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;

use backon::BackoffBuilder as _;
use futures_util::StreamExt as _;
use kube::runtime::watcher::{Config, Event, watcher};
use kube::{Api, Resource, ResourceExt as _};
use meshgate_runtime::throttle::LogThrottle;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, warn};

use super::client::{MAX_READ_DELAY, READ_BACKOFF, WATCH_SECONDS};

/// Failures in a row after which a warning is logged, once.
const WARN_AFTER: u32 = 6;

/// The least time between two reports, for each object. A report costs time in proportion to all objects, so with 5,000
/// the changes of 250 ms are reported together.
const PAUSE_PER_OBJECT: Duration = Duration::from_micros(50);

/// Calls `changed` with the `value` of every object that `config` selects: after each complete list, and after
/// values have changed. Never returns.
pub(super) async fn follow<K, T>(
    api: Api<K>,
    config: Config,
    value: impl Fn(&K) -> T,
    changed: impl Fn(&BTreeMap<String, T>),
) where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
    T: PartialEq,
{
    let plural = api.resource_url().rsplit('/').next().unwrap_or_default().to_owned();
    let mut events = pin!(watcher(api, config.timeout(WATCH_SECONDS)));
    let mut backoff = READ_BACKOFF.build();
    let (mut values, mut complete, mut failures) = (BTreeMap::new(), false, 0_u32);
    let log = LogThrottle::new();
    let mut is_unreported = false;
    let mut not_before = Instant::now();
    loop {
        if complete && is_unreported && Instant::now() >= not_before {
            changed(&values);
            is_unreported = false;
            not_before = Instant::now() + PAUSE_PER_OBJECT * u32::try_from(values.len()).unwrap_or(u32::MAX);
        }
        let event = tokio::select! {
            event = events.next() => event,
            () = sleep_until(not_before), if complete && is_unreported => continue,
        };
        let Some(event) = event else { return std::future::pending().await };
        is_unreported |= match event {
            Ok(Event::Init) => {
                (values, complete) = (BTreeMap::new(), false);
                false
            }
            Ok(Event::InitApply(object) | Event::Apply(object)) => {
                let (name, now) = (object.name_any(), value(&object));
                let differs = values.get(&name) != Some(&now);
                values.insert(name, now);
                differs
            }
            Ok(Event::Delete(object)) => values.remove(&object.name_any()).is_some(),
            Ok(Event::InitDone) => {
                (complete, failures, backoff) = (true, 0, READ_BACKOFF.build());
                true
            }
            Err(error) => {
                failures = failures.saturating_add(1);
                match (failures >= WARN_AFTER).then(|| log.allow()).flatten() {
                    Some(suppressed) => warn!(suppressed, "cannot watch {plural}; will keep trying: {error}"),
                    None => debug!("cannot watch {plural}: {error}"),
                }
                sleep(backoff.next().unwrap_or(MAX_READ_DELAY)).await;
                false
            }
        };
    }
}
