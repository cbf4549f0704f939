//! What the leader's session and its [sleeper](crate::kubernetes::sleep) tell each other.
//!
//! The session passes on the Services' selectors. The sleeper sets the Services' states, which the session publishes as
//! if they were a part of each Service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshgate_core::object::{Object, ObjectChange, ObjectKind, Spec};
use meshgate_core::sleep::SleepState;
use meshgate_core::snapshot::{Key, Kind, LabelSelector, Labels};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::LeaderHandle;

/// The most Services for which traffic can be reported as waiting before the sleeper has taken them.
const MAX_WANTED: usize = 4096;

#[derive(Default)]
pub(crate) struct SleepBoard {
    /// `None` unless workloads may sleep.
    contents: Mutex<Option<Contents>>,
    /// Services have changed, or are wanted.
    pub(crate) has_news: Notify,
}

#[derive(Default)]
struct Contents {
    /// The Services with a selector, by namespace and name.
    services: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Selecting>>,
    changed_namespaces: BTreeSet<Arc<str>>,
    wanted: BTreeSet<Key>,
    states: BTreeMap<Key, SleepState>,
    /// The Services whose state the session has yet to publish.
    unpublished: BTreeSet<Key>,
}

#[derive(PartialEq)]
struct Selecting {
    selector: LabelSelector,
    is_headless: bool,
    /// The whole Service, if its traffic waits for endpoints. Only then it can have a state.
    waiting: Option<Object>,
}

/// A Service that selects a workload's pods.
pub(crate) struct SelectingService {
    pub key: Key,
    /// Its traffic waits for endpoints.
    pub waits: bool,
    pub is_headless: bool,
}

impl SleepBoard {
    /// Begins a session, which reads all Services again. The states belong to the sleeper, and stay.
    pub(crate) fn begin(&self) {
        if let Some(contents) = &mut *self.contents.lock() {
            contents.changed_namespaces.extend(std::mem::take(&mut contents.services).into_keys());
        }
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.contents.lock().as_ref().is_some_and(|contents| !contents.unpublished.is_empty())
    }

    /// Takes in the Services of a pass, adds those whose state has changed, and gives each its state. Returns whether any
    /// Service has one.
    pub(crate) fn apply(&self, changes: &mut Vec<ObjectChange>) -> bool {
        let mut contents = self.contents.lock();
        let Some(contents) = &mut *contents else { return false };
        for (name, object) in changes.iter_mut().filter(|(name, _)| name.kind == ObjectKind::Service) {
            let key = Key::new(Kind::Service, &name.namespace, &name.name);
            contents.unpublished.remove(&key);
            contents.record(&key, object.as_ref());
            object.iter_mut().for_each(|object| set_state(object, contents.states.get(&key)));
        }
        for key in std::mem::take(&mut contents.unpublished) {
            let known = contents.services.get(&key.namespace).and_then(|services| services.get(&key.name));
            let Some(mut object) = known.and_then(|known| known.waiting.clone()) else { continue };
            set_state(&mut object, contents.states.get(&key));
            changes.push((object.meta.object.clone(), Some(object)));
        }
        if !contents.changed_namespaces.is_empty() {
            self.has_news.notify_one();
        }
        !contents.states.is_empty()
    }

    /// Replaces the states of all Services. Returns whether any has changed.
    pub(crate) fn set_states(&self, states: BTreeMap<Key, SleepState>) -> bool {
        let mut contents = self.contents.lock();
        let Some(contents) = contents.as_mut().filter(|it| it.states != states) else { return false };
        let all = states.keys().chain(contents.states.keys());
        contents.unpublished.extend(all.filter(|key| states.get(*key) != contents.states.get(*key)).cloned());
        contents.states = states;
        true
    }

    /// Takes the namespaces whose Services have changed, and the Services for which traffic waits.
    pub(crate) fn take_news(&self) -> (BTreeSet<Arc<str>>, BTreeSet<Key>) {
        let take = |it: &mut Contents| (std::mem::take(&mut it.changed_namespaces), std::mem::take(&mut it.wanted));
        self.contents.lock().as_mut().map(take).unwrap_or_default()
    }

    /// The Services that select pods with these labels.
    pub(crate) fn services_of(&self, namespace: &str, labels: &Labels) -> Vec<SelectingService> {
        let contents = self.contents.lock();
        let services = contents.as_ref().and_then(|it| it.services.get(namespace)).into_iter().flatten();
        let selecting = services.filter(|(_, it)| it.selector.selects(labels));
        let service = |(name, it): (&Arc<str>, &Selecting)| SelectingService {
            key: Key::new(Kind::Service, namespace, name),
            waits: it.waiting.is_some(),
            is_headless: it.is_headless,
        };
        selecting.map(service).collect()
    }
}

impl Contents {
    fn record(&mut self, key: &Key, object: Option<&Object>) {
        let selecting = object.and_then(|object| {
            let Spec::Service(service) = &object.spec else { return None };
            let selector = service.selector.as_ref()?.labels.clone();
            Some(Selecting {
                selector,
                is_headless: service.headless,
                waiting: service.endpoint_wait.map(|_| object.clone()),
            })
        });
        let services = self.services.entry(Arc::clone(&key.namespace)).or_default();
        if services.get(&key.name) != selecting.as_ref() {
            self.changed_namespaces.insert(Arc::clone(&key.namespace));
        }
        match selecting {
            Some(selecting) => services.insert(Arc::clone(&key.name), selecting),
            None => services.remove(&key.name),
        };
        if services.is_empty() {
            self.services.remove(&key.namespace);
        }
    }
}

/// A Service whose traffic does not wait gets no state, because closing it would fail its traffic.
fn set_state(object: &mut Object, state: Option<&SleepState>) {
    if let Spec::Service(service) = &mut object.spec {
        service.sleep = service.endpoint_wait.and(state.copied());
    }
}

impl LeaderHandle {
    /// Lets workloads sleep. Call it before the reconciler runs.
    pub fn enable_sleep(&self) {
        self.sleep.contents.lock().get_or_insert_default();
    }

    /// Records that traffic waits for endpoints of some Services. Returns whether this process leads.
    pub fn report_demand(&self, services: Vec<Key>) -> bool {
        if self.term().is_none() {
            return false;
        }
        if let Some(contents) = &mut *self.sleep.contents.lock() {
            contents.wanted.extend(services.into_iter().take(MAX_WANTED.saturating_sub(contents.wanted.len())));
            self.sleep.has_news.notify_one();
        }
        true
    }
}
