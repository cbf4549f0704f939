//! Compares two compiled sides.

use super::access_log::AccessLog;
use super::changes::Changes;
use super::config::Config;
use super::declared::{self, Declared};
use super::offers::Offers;
use super::sites::Sites;
use super::traced::Tracer;
use super::{cluster_policies, denials, egress_policies, enrollment, nodes, other_settings};
use crate::output::diff::Diff;

/// Traces the derived requests, and those of the log, on both sides.
pub fn compare(before: &Config, after: &Config, log: &AccessLog) -> Diff {
    let mut changes = Changes::default();
    changes.note(before.uncovered.iter().chain(&after.uncovered).chain(&log.uncovered).cloned());
    let (old_offers, old_declared) = inventory(before);
    let (new_offers, new_declared) = inventory(after);
    declared::compare(&old_declared, &new_declared, &mut changes);
    declared::compare_labels(before, after, &mut changes);
    declared::compare_topology(before, after, &mut changes);
    declared::compare_key_generation(before, after, &mut changes);
    denials::compare(before, after, &mut changes);
    cluster_policies::compare(before, after, &mut changes);
    egress_policies::compare(before, after, &mut changes);
    enrollment::compare(before, after, &mut changes);
    nodes::compare(before, after, &mut changes);
    other_settings::compare(before, after, &mut changes);
    let sites = Sites::of([&old_offers, &new_offers], log);
    let old_tracer = Tracer::new(before);
    let new_tracer = Tracer::new(after);
    for site in &sites.all {
        for [old_gateway, new_gateway] in &site.pairs {
            for probe in site.probes.iter() {
                let old = old_tracer.outcome(site, old_gateway.as_ref(), probe);
                let new = new_tracer.outcome(site, new_gateway.as_ref(), probe);
                if let Some((old, new)) = old.zip(new) {
                    changes.add(site, probe, &old, &new);
                }
            }
        }
    }
    changes.finish([&old_offers, &new_offers], sites)
}

fn inventory(config: &Config) -> (Offers, Declared) {
    let mut served = config.table.served_matches();
    // An implicit route leads every request where it would go anyway.
    let implicit = Vec::from_iter(served.extract_if(.., |one| one.gateway.is_implicit_frontend()));
    let mut declared = declared::of(config, &served);
    declared::add_implicit_routes(&implicit, &mut declared);
    (Offers::of(config, &served), declared)
}
