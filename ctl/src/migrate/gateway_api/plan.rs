//! Decides which hosts are converted, and generates their objects.

use std::collections::BTreeMap;

use meshgate_core::snapshot::HostPattern;

use super::class_settings::ClassSettings;
use super::drafts::{Draft, drafts};
use super::gateway::GatewayWriter;
use super::host::{self, Converted, Kept};
use super::hosts::{self, Class, HostId};
use super::objects::Objects;
use super::obstacle::Obstacle;
use super::routes::RouteWriter;
use super::source::Source;

/// The fate of every host.
pub struct Plan<'a> {
    /// The input.
    pub source: &'a Source<'a>,
    /// The classes that have hosts.
    pub classes: Vec<Class<'a>>,
    /// The hosts that are converted.
    pub converted: BTreeMap<HostId, Converted>,
    /// The hosts that stay Ingresses.
    pub kept: BTreeMap<HostId, Kept>,
    settings: BTreeMap<&'a str, ClassSettings>,
    drafts: BTreeMap<HostId, Vec<Draft>>,
}

impl<'a> Plan<'a> {
    /// Converts each host on its own. `home` is meshgate's namespace.
    pub fn new(source: &'a Source<'a>, home: &str) -> Self {
        let mut plan = Plan {
            source,
            classes: Vec::new(),
            converted: BTreeMap::new(),
            kept: BTreeMap::new(),
            settings: BTreeMap::new(),
            drafts: BTreeMap::new(),
        };
        for class in hosts::classes(source) {
            match ClassSettings::of(source, &class, home) {
                Ok(settings) => plan.add(&class, settings),
                Err(Obstacle(reason)) => {
                    let kept = Kept::from(Obstacle(format!("IngressClass {}: {reason}", class.name)));
                    plan.kept.extend(class.hosts.keys().map(|host| (class.id(host), kept.clone())));
                }
            }
            plan.classes.push(class);
        }
        plan.keep_wider_hosts();
        plan
    }

    fn add(&mut self, class: &Class<'a>, settings: ClassSettings) {
        for (pattern, host) in &class.hosts {
            let result = host::convert(self.source, class, &settings, pattern, host)
                .and_then(|converted| Ok((drafts(pattern, &converted)?, converted)));
            match result {
                Ok((drafts, converted)) => {
                    self.drafts.insert(class.id(pattern), drafts);
                    self.converted.insert(class.id(pattern), converted);
                }
                Err(kept) => self.kept.extend([(class.id(pattern), kept)]),
            }
        }
        self.settings.insert(class.name, settings);
    }

    /// Leaves hosts as Ingresses after all.
    pub fn keep(&mut self, hosts: BTreeMap<HostId, Kept>) {
        self.converted.retain(|id, _| !hosts.contains_key(id));
        self.kept.extend(hosts);
        self.keep_wider_hosts();
    }

    /// The routes of a wildcard would serve a name that stays an Ingress, without its restrictions.
    fn keep_wider_hosts(&mut self) {
        let is_wide = |id: &&HostId| !matches!(id.host, HostPattern::Exact(_));
        for id in Vec::from_iter(self.converted.keys().filter(is_wide).cloned()) {
            let wide = HostPattern::of_gateway(&id.host.to_string());
            let Some(other) = self.kept.keys().find(|it| it.class == id.class && wide.covers(&it.host)) else {
                continue;
            };
            let reason = format!("its routes would also serve {}, which stays an Ingress", other.host);
            self.converted.remove(&id);
            self.kept.insert(id, Obstacle(reason).into());
        }
    }

    /// The objects for the converted hosts.
    pub fn objects(&self) -> Objects<'a> {
        let source = self.source;
        let mut out = Objects::new(source.inventory);
        for class in &self.classes {
            let own = self.converted.iter().filter(|(id, _)| id.class == class.name);
            let hosts = BTreeMap::from_iter(own.map(|(id, converted)| (&id.host, converted)));
            let Some(settings) = self.settings.get(class.name).filter(|_| !hosts.is_empty()) else { continue };
            let listeners = GatewayWriter { source, class, settings }.write(&hosts, &mut out);
            let drafts = hosts.keys().flat_map(|&host| {
                self.drafts.get(&class.id(host)).into_iter().flatten().map(move |draft| (host, draft))
            });
            RouteWriter::new(source, class, listeners).write(drafts, &mut out);
        }
        out.add_grants();
        out
    }
}
