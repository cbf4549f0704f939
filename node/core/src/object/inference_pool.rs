//! A declared InferencePool.

use std::collections::BTreeMap;

use crate::intent::BackendRef;
use crate::snapshot::{AppProtocol, LabelRequirement, LabelSelector, PodPort, ServiceSelector};

/// A set of model servers, among which an endpoint picker chooses.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct InferencePool {
    /// The labels of its pods.
    pub labels: BTreeMap<String, String>,
    /// Each pod has one endpoint for each of these ports.
    pub target_ports: Vec<u16>,
    /// The protocol of the pods.
    pub app: AppProtocol,
    /// The picker's Service. Without one, requests are balanced as usual.
    pub picker: Option<BackendRef>,
    /// Whether requests are balanced as usual while the picker fails.
    pub fails_open: bool,
}

impl InferencePool {
    /// The most target ports. The CRD allows no more.
    pub const MAX_TARGET_PORTS: usize = 8;

    /// The one port of the Service that stands for the pool.
    pub(crate) fn port(&self) -> u16 {
        self.target_ports.first().copied().unwrap_or_default()
    }

    /// The selector of the Service that stands for the pool. Its one port leads to every target port.
    pub fn selector(&self) -> ServiceSelector {
        let required = self.labels.iter().map(|(name, value)| LabelRequirement::In(name.clone(), vec![value.clone()]));
        let targets = self.target_ports.iter().map(|target| (self.port(), PodPort::Number(*target)));
        ServiceSelector::new(LabelSelector { requirements: required.collect() }, targets.collect())
    }
}
