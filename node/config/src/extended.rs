//! The keys that [`Config`], which is frozen, has no field for. See `docs/design/compatibility.md`.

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
        let sections: Sections = serde_saphyr::from_str(text)?;
        Ok(ExtendedConfig {
            config,
            exclude_outbound: sections.ambient.unwrap_or_default().exclusions()?,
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
}
