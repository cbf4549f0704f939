//! Collects objects and logs through kubectl. It never asks for a Secret or a ConfigMap, not even for their names.

use futures_util::{StreamExt, stream};
use meshgate_core::object::ObjectKind;
use serde_json::Value;

use super::archive::Archive;
use crate::doctor::cluster::{self, Cluster, MANAGED, items, text};
use crate::kubectl::Error;

/// kubectl commands that run at a time.
const CONCURRENCY: usize = 4;
/// Maximum size of one container's log.
const MAX_LOG: usize = 4 << 20;
/// Maximum number of pods whose logs are collected. Those of reconcilers and of pods with problems come first.
const MAX_PODS: usize = 200;

pub(super) async fn collect(cluster: &Cluster, archive: &Archive, log_lines: u32) {
    archive.add_document(&["cluster", "pods.json"], Ok::<_, Error>(&cluster.pods));
    let version = cluster.run(&["version", "--output=json"], None).await.map_err(|error| error.to_string());
    let version = version.and_then(|output| serde_json::from_slice::<Value>(&output).map_err(|it| it.to_string()));
    archive.add_document(&["cluster", "version.json"], version);

    let (everywhere, none): (&[&str], &[&str]) = (&["--all-namespaces"], &[]);
    let mut queries = vec![
        ("workloads", "daemonsets.apps,deployments.apps".to_owned(), &[cluster::PART_OF][..]),
        ("events", "events".to_owned(), none),
        ("nodes", "nodes".to_owned(), none),
        ("services", "services".to_owned(), &["--all-namespaces", MANAGED][..]),
    ];
    // The core and discovery groups have the objects of applications, among them Secrets.
    let is_routing =
        |kind: &&ObjectKind| !matches!(kind.group(), "" | "discovery.k8s.io") && !kind.is_referenced_data();
    let routing = ObjectKind::ALL.iter().filter(is_routing);
    queries.extend(routing.map(|&kind| (kind.plural(), cluster::resource(kind), everywhere)));
    let add = |(file, resource, arguments): (&'static str, String, &'static [&'static str])| async move {
        match cluster.get(&resource, arguments).await {
            Err(Error::UnknownKind) => {}
            objects => archive.add_document(&["cluster", &format!("{file}.json")], objects),
        }
    };
    stream::iter(queries).for_each_concurrent(CONCURRENCY, add).await;

    let mut pods: Vec<&Value> = cluster.pods.iter().collect();
    pods.sort_by_key(|pod| (!cluster::name(pod).contains("reconciler"), cluster::is_true(pod, "Ready")));
    if pods.len() > MAX_PODS {
        let what = format!("the logs of {} pods", pods.len() - MAX_PODS);
        archive.note_missing(&what, &format!("the limit is {MAX_PODS} pods"));
    }
    let logs = stream::iter(pods.into_iter().take(MAX_PODS));
    logs.for_each_concurrent(CONCURRENCY, |pod| add_logs(cluster, archive, pod, log_lines)).await;
}

/// Adds the log of each container, and of its previous run if it restarted.
async fn add_logs(cluster: &Cluster, archive: &Archive, pod: &Value, lines: u32) {
    let name = cluster::name(pod);
    for container in items(pod, "/status/initContainerStatuses").iter().chain(items(pod, "/status/containerStatuses")) {
        let container_name = text(container, "/name");
        let has_restarted = container["restartCount"].as_u64().is_some_and(|count| count > 0);
        for previous in [false, true].into_iter().filter(|&previous| has_restarted || !previous) {
            let file = format!("{container_name}{}.log", if previous { ".previous" } else { "" });
            let arguments = [
                "logs",
                &format!("pod/{name}"),
                &format!("--container={container_name}"),
                &format!("--tail={lines}"),
                &format!("--previous={previous}"),
            ];
            match cluster.run(&arguments, None).await {
                Ok(output) => {
                    let log = String::from_utf8_lossy(end_of(&output)).into_owned();
                    if output.len() > MAX_LOG {
                        let why = format!("it is larger than {} MiB", MAX_LOG >> 20);
                        archive.note_missing(&format!("the start of logs/{name}/{file}"), &why);
                    }
                    archive.add_text(&["logs", name, &file], &archive.redactor.log(&log));
                }
                Err(error) => archive.note_missing(&format!("logs/{name}/{file}"), &error.to_string()),
            }
        }
    }
}

/// The last whole lines within [`MAX_LOG`]. Part of a line could hold a credential without the words that give it away.
fn end_of(log: &[u8]) -> &[u8] {
    if log.len() <= MAX_LOG {
        return log;
    }
    log[log.len() - MAX_LOG..].splitn(2, |&byte| byte == b'\n').nth(1).unwrap_or_default()
}
