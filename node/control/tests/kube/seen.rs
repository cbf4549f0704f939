//! Test support: collects what a leader session would read from one namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use meshgate_config::Kubernetes;
use meshgate_control::kubernetes::{self, KubeSource, OpenedSource, client};
use meshgate_control::source::Source as _;
use meshgate_core::intent::{Finding, Object, ObjectKind, ObjectRef, Spec};
use meshgate_runtime::drain::{self, DrainControl};

/// A source that watches, and ends with this.
pub struct Watching {
    pub source: KubeSource,
    _drain: DrainControl,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub async fn watching(config: &Kubernetes) -> Watching {
    let (control, drain) = drain::channel();
    let requests = client::requests(config).await.unwrap();
    let (source, reading) =
        kubernetes::start_with(requests, client::watches(config).await.unwrap(), config.into(), drain);
    Watching { source, _drain: control, task: tokio::spawn(reading) }
}

/// What was handed out.
pub struct Seen {
    opened: OpenedSource,
    namespace: String,
    pub objects: BTreeMap<ObjectRef, Object>,
    pub keys: BTreeSet<ObjectRef>,
    pub findings: Vec<Finding>,
    /// Names in the order in which they changed.
    pub changed: Vec<String>,
}

impl Seen {
    /// Opens the source and reads it whole. Blocks; everything else runs on other threads.
    pub fn open(source: &KubeSource, namespace: &str) -> Seen {
        let mut seen = Seen {
            opened: source.open(),
            namespace: namespace.to_owned(),
            objects: BTreeMap::new(),
            keys: BTreeSet::new(),
            findings: Vec::new(),
            changed: Vec::new(),
        };
        let give_up = Instant::now() + Duration::from_secs(30);
        let mut last = None;
        while Instant::now() < give_up {
            match seen.opened.first(Duration::from_millis(100)) {
                Ok(Some(batch)) => {
                    seen.take(batch);
                    return seen;
                }
                Ok(None) => {}
                Err(error) => last = Some(error),
            }
        }
        panic!("not read within 30 s: {last:?}");
    }

    fn take(&mut self, batch: meshgate_api::Batch) {
        let findings = batch.findings.iter();
        let own = |object: &ObjectRef| *object.namespace == *self.namespace;
        self.findings = findings.filter(|found| found.object.as_ref().is_some_and(own)).cloned().collect();
        for (name, object) in batch.changes {
            if *name.namespace != *self.namespace {
                continue;
            }
            self.changed.push(name.name.to_string());
            match object {
                Some(object) => self.objects.insert(name, object),
                None => self.objects.remove(&name),
            };
        }
        for change in batch.keys.into_iter().filter(|change| own(&change.object)) {
            match change.key {
                Some(_) => self.keys.insert(change.object),
                None => self.keys.remove(&change.object),
            };
        }
    }

    /// Reads on until it is so.
    pub fn until(&mut self, what: &str, good: impl Fn(&Seen) -> bool) {
        self.within(Duration::from_secs(20), what, good);
    }

    pub fn within(&mut self, within: Duration, what: &str, good: impl Fn(&Seen) -> bool) {
        let give_up = Instant::now() + within;
        while !good(self) {
            assert!(Instant::now() < give_up, "not within {within:?}: {what}; findings {:?}", self.findings);
            if self.opened.wait(Duration::from_millis(50)).unwrap() {
                let batch = self.opened.read_changes().unwrap();
                self.take(batch);
            }
        }
    }

    /// Reads what somebody asked for, once the source has it.
    pub fn read_asked(&mut self) {
        let batch = self.opened.read(true).unwrap();
        self.take(batch);
    }

    pub fn has(&self, kind: ObjectKind, name: &str) -> bool {
        self.objects.contains_key(&ObjectRef::new(kind, &self.namespace, name))
    }

    /// The first hostname of an HTTPRoute.
    pub fn host(&self, name: &str) -> Option<&str> {
        match &self.objects.get(&ObjectRef::new(ObjectKind::HttpRoute, &self.namespace, name))?.spec {
            Spec::HttpRoute(route) => route.hostnames.first().map(String::as_str),
            _ => None,
        }
    }
}
