//! The output document of `migrate gateway-api`.

use serde::Serialize;
use serde_json::Value;

use super::diff::Diff;
use super::migrate::Step;

/// The conversion of Ingresses to the Gateway API.
#[derive(Debug, Serialize)]
pub struct Conversion {
    /// The number of hosts with each verdict.
    pub summary: HostCounts,
    /// What concerns the input as a whole.
    pub steps: Vec<Step>,
    /// The hosts, those that need the most work first.
    pub hosts: Vec<HostReport>,
    /// The comparison of the input with the output.
    pub diff: Diff,
    /// The objects that serve the converted hosts.
    pub manifests: Vec<Value>,
}

/// The number of hosts with each verdict.
#[derive(Debug, Serialize)]
pub struct HostCounts {
    /// All hosts in the report.
    pub hosts: usize,
    /// Those that are [`HostVerdict::Converted`].
    pub converted: usize,
    /// Those that are [`HostVerdict::Differs`].
    pub differs: usize,
    /// Those that are [`HostVerdict::Stays`].
    pub stays: usize,
}

/// One host of one class.
#[derive(Debug, Serialize)]
pub struct HostReport {
    /// Its name; `*` for the rules without a host.
    pub host: String,
    /// The IngressClass of meshgate that serves it, or would.
    pub class: String,
    /// The Ingresses that share it, as `namespace/name`.
    pub ingresses: Vec<String>,
    /// Whether it is converted.
    pub verdict: HostVerdict,
    /// Why it stays an Ingress.
    pub reason: Option<String>,
    /// The Ingress that the reason is about, as `namespace/name`.
    pub cause: Option<String>,
    /// The differences that follow from the way in which it is converted.
    pub caveats: Vec<String>,
    /// Its entries of [`Conversion::diff`], in one line each.
    pub changes: Vec<String>,
}

/// Whether a host is converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum HostVerdict {
    /// It stays an Ingress, and the output has nothing for it.
    Stays,
    /// It is converted, with differences.
    Differs,
    /// It is converted, and no difference was found.
    Converted,
}
