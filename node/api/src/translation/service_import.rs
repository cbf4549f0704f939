//! Translates ServiceImport, whose `v1beta1` and `v1alpha1` have the same fields.

use k8s_openapi::api::core::v1 as core;
use meshgate_core::object::Service;

use super::check::Checker;
use super::network;
use crate::types::internal_structs;

internal_structs! {
    struct ServiceImport {
        spec: ServiceImportSpec,
    }

    struct ServiceImportSpec {
        #[serde(rename = "type")]
        kind: Option<String>,
        ips: Vec<String>,
        /// It is not used, because each address shows its family.
        ip_families: Vec<String>,
        ports: Vec<core::ServicePort>,
        session_affinity: Option<String>,
        session_affinity_config: Option<core::SessionAffinityConfig>,
        internal_traffic_policy: Option<String>,
        traffic_distribution: Option<String>,
    }
}

/// The fields that an import shares with a Service have the same names and rules.
pub(super) fn import(ServiceImport { spec }: ServiceImport, check: &mut Checker) -> Service {
    let shared = core::ServiceSpec {
        // Like a headless Service, an import may have no ports.
        cluster_ip: Some("None".to_owned()),
        ports: Some(spec.ports),
        session_affinity: spec.session_affinity,
        session_affinity_config: spec.session_affinity_config,
        internal_traffic_policy: spec.internal_traffic_policy,
        traffic_distribution: spec.traffic_distribution,
        ..Default::default()
    };
    let mut import = network::service(core::Service { spec: Some(shared), ..Default::default() }, check);
    let types = [("ClusterSetIP", false), ("Headless", true)];
    import.headless = check.required_choice("spec.type", spec.kind.as_deref(), &types).unwrap_or_default();
    check.count("spec.ips", spec.ips.len(), 0, 2);
    if !import.headless {
        import.cluster_ips = network::addresses(["spec.ips"; 2], None, Some(spec.ips), check);
    }
    import
}
