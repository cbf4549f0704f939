//! The keys that [`Config`], which is frozen, has no field for. See `docs/design/compatibility.md`.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, anyhow};
use meshgate_core::snapshot::OutboundExclusion;
use serde::Deserialize;

use crate::ambient::AmbientSection;
use crate::kubernetes::KubernetesSection;
use crate::{Config, Overrides};

/// A peer's whole configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExtendedConfig {
    /// The keys that [`Config`] has.
    pub config: Config,
    /// `ambient.excludeOutbound`.
    pub exclude_outbound: Vec<OutboundExclusion>,
    /// `kubernetes.issuerSecret`.
    pub issuer_secret: Option<String>,
    /// `kubernetes.watchNamespaces`, with meshgate's own namespace added.
    pub watch_namespaces: Option<BTreeSet<String>>,
    /// `kubernetes.startupTaintKey`.
    pub startup_taint_key: Option<String>,
    /// `kubernetes.fullMetricsMaxNodes`.
    pub full_metrics_max_nodes: Option<u32>,
    /// `kubernetes.scaleToZero`.
    pub scales_to_zero: bool,
}

/// The sections that have further keys.
#[derive(Deserialize)]
struct Sections {
    ambient: Option<AmbientSection>,
    kubernetes: Option<KubernetesSection>,
}

impl ExtendedConfig {
    /// Reads a configuration file, applies `overrides` and validates the result.
    ///
    /// # Errors
    /// The file is unreadable or invalid. The message names the file and the key.
    pub fn load(path: &Path, overrides: Overrides) -> anyhow::Result<Self> {
        let bytes = std::fs::read(path).with_context(|| format!("cannot read configuration {}", path.display()))?;
        let text =
            meshgate_core::text::decode(&bytes).map_err(|why| anyhow!("configuration {} {why}", path.display()))?;
        Self::parse(&text, overrides).with_context(|| format!("configuration {}", path.display()))
    }

    fn parse(text: &str, overrides: Overrides) -> anyhow::Result<Self> {
        let config = Config::parse(text, overrides)?;
        let sections: Sections = crate::from_yaml(text)?;
        Ok(ExtendedConfig {
            config,
            exclude_outbound: sections.ambient.unwrap_or_default().exclusions()?,
            watch_namespaces: sections.kubernetes.as_ref().map_or(Ok(None), KubernetesSection::watch_namespaces)?,
            startup_taint_key: sections.kubernetes.as_ref().map_or(Ok(None), KubernetesSection::startup_taint_key)?,
            full_metrics_max_nodes: sections.kubernetes.as_ref().and_then(KubernetesSection::full_metrics_max_nodes),
            scales_to_zero: sections.kubernetes.as_ref().is_some_and(KubernetesSection::scales_to_zero),
            issuer_secret: sections.kubernetes.map_or(Ok(None), KubernetesSection::issuer_secret)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excluded(entries: &str) -> anyhow::Result<Vec<String>> {
        let text = format!(
            "{{node: a, number: 1, source: /s, run: /r, state: /t, ambient: {{excludeOutbound: [{entries}]}}}}"
        );
        Ok(ExtendedConfig::parse(&text, Overrides::default())?
            .exclude_outbound
            .iter()
            .map(ToString::to_string)
            .collect())
    }

    #[test]
    fn an_excluded_port_needs_no_quotes() {
        assert_eq!(excluded("5432, 10.20.0.0/16").unwrap(), ["5432-5432/tcp", "10.20.0.0/16"]);
    }

    #[test]
    fn a_bad_exclusion_is_named() {
        assert!(excluded("80, db").unwrap_err().to_string().starts_with("ambient.excludeOutbound[1]: \"db\""));
        assert!(excluded(&"80,".repeat(65)).unwrap_err().to_string().contains("at most 64"));
    }

    #[test]
    fn the_size_up_to_which_metrics_are_full_is_a_number_of_nodes() {
        let parse = |value: &str| {
            let text = format!("{{node: a, address: 10.0.0.1, run: /r, state: /t, kubernetes: {{{value}}}}}");
            ExtendedConfig::parse(&text, Overrides::default()).map(|loaded| loaded.full_metrics_max_nodes)
        };
        assert_eq!(parse("").unwrap(), None);
        assert_eq!(parse("fullMetricsMaxNodes: 300").unwrap(), Some(300));
        assert!(parse("fullMetricsMaxNodes: -1").unwrap_err().to_string().contains("fullMetricsMaxNodes"));
    }

    fn watched(section: &str) -> anyhow::Result<Option<Vec<String>>> {
        let text = format!("{{node: a, address: 10.0.0.1, run: /r, state: /t, kubernetes: {{{section}}}}}");
        Ok(ExtendedConfig::parse(&text, Overrides::default())?.watch_namespaces.map(Vec::from_iter))
    }

    #[test]
    fn the_watched_namespaces_include_the_own_one() {
        assert_eq!(watched("namespace: edge, watchNamespaces: [shop, shop]").unwrap().unwrap(), ["edge", "shop"]);
        assert_eq!(watched("namespace: edge").unwrap(), None);
    }

    #[test]
    fn an_invalid_list_of_namespaces_is_refused() {
        for list in ["", "''", "'team-*'", "'a,b'", "shop, Bank", "a/b", "a.b", &"a".repeat(64)] {
            let error = watched(&format!("watchNamespaces: [{list}]")).unwrap_err().to_string();
            assert!(error.starts_with("kubernetes.watchNamespaces"), "{list}: {error}");
        }
    }

    #[test]
    fn the_startup_taint_key_must_be_valid_and_not_one_of_kubernetes() {
        let parse = |key: &str| {
            let text =
                format!("{{node: a, address: 10.0.0.1, run: /r, state: /t, kubernetes: {{startupTaintKey: '{key}'}}}}");
            ExtendedConfig::parse(&text, Overrides::default()).map(|config| config.startup_taint_key)
        };
        for key in ["startup-taint.cluster-autoscaler.kubernetes.io/meshgate", "Not_ready.1"] {
            assert_eq!(parse(key).unwrap().as_deref(), Some(key));
        }
        for key in ["", "a.io/", "/a", "a/b/c", "A.io/b", "a.io/b:NoSchedule", "a-", "node.kubernetes.io/not-ready"] {
            let error = parse(key).unwrap_err().to_string();
            assert!(error.starts_with("kubernetes.startupTaintKey"), "{key}: {error}");
        }
    }
}
