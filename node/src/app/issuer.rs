//! Reports the state of an outside issuer: as a condition, a finding and metrics, and in the log.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::Context as _;
use meshgate_config::Config;
use meshgate_control::LeaderHandle;
use meshgate_control::kubernetes::bootstrap::Bootstrap;
use meshgate_control::kubernetes::issuer::IssuerState;
use meshgate_core::intent::Severity;
use meshgate_identity::{IssuerError, MeshCa, OutsideIssuer};
use meshgate_runtime::handover::Handover;
use meshgate_runtime::telemetry::Telemetry;
use meshgate_runtime::{drain, warn_throttled};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tokio::net::TcpListener;

use crate::admin::Readiness;
use crate::admin::http::{Health, serve_shared};

/// Code of the finding about an issuer that was rejected.
const ISSUER_INVALID: &str = "MG0508";

/// How often a new mesh looks for a valid issuer.
const FIRST_ISSUER_POLL: Duration = Duration::from_secs(2);

/// The metric of a rejected issuer.
struct InvalidIssuer(Family<[(&'static str, &'static str); 1], Gauge>);

impl InvalidIssuer {
    fn new(telemetry: &Telemetry) -> Self {
        let family = Family::default();
        // metrics.md#certificates: gauge by reason
        let help = "1 while the Secret in `kubernetes.issuerSecret` is rejected, and absent otherwise. Only on \
            reconcilers";
        telemetry.register(|registry| registry.register("meshgate_issuer_invalid", help, Family::clone(&family)));
        InvalidIssuer(family)
    }

    fn set(&self, error: Option<&IssuerError>) {
        self.0.clear();
        if let Some(error) = error {
            self.0.get_or_create(&[("reason", error.fault.reason())]).set(1);
            warn_throttled!("cannot use kubernetes.issuerSecret as the mesh's CA: {error}");
        }
    }
}

/// Reads the issuer of a running mesh.
pub(super) struct IssuerMonitor {
    api: Bootstrap,
    invalid: InvalidIssuer,
    lifetime_left: Gauge<f64, AtomicU64>,
}

impl IssuerMonitor {
    pub(super) fn new(api: Bootstrap, ca: &MeshCa, telemetry: &Telemetry) -> Self {
        let lifetime_left = Gauge::<f64, AtomicU64>::default();
        lifetime_left.set(ca.trust().lifetime_left());
        // metrics.md#certificates: gauge
        let help = "The part of the signing CA's lifetime that is left. Only on reconcilers with \
            `kubernetes.issuerSecret`";
        telemetry
            .register(|registry| registry.register("meshgate_issuer_lifetime_left_ratio", help, lifetime_left.clone()));
        IssuerMonitor { api, invalid: InvalidIssuer::new(telemetry), lifetime_left }
    }

    /// Returns the issuer if it is valid, and otherwise reports why not.
    pub(super) async fn read(
        &self,
        ca: &MeshCa,
        leader: Option<&LeaderHandle>,
    ) -> anyhow::Result<Option<OutsideIssuer>> {
        self.lifetime_left.set(ca.trust().lifetime_left());
        let issuer = self.api.issuer(ca.mesh_id()).await?;
        let error = issuer.as_ref().err();
        self.invalid.set(error);
        if let Some(leader) = leader {
            let message = error.map(|error| format!("kubernetes.issuerSecret: {error}. The previous CA stays in use"));
            leader.book().set_trust_finding(ISSUER_INVALID, Severity::Error, message);
            if let Some(error) = error.filter(|_| leader.term().is_some()) {
                set_condition(&self.api, Some(IssuerState::Invalid(error.clone()))).await;
            }
        }
        Ok(issuer.ok())
    }
}

/// Returns whether the condition is up to date. A failure must not hold up a rotation.
pub(super) async fn set_condition(api: &Bootstrap, state: Option<IssuerState>) -> bool {
    let written = api.set_issuer_condition(state.as_ref()).await;
    written.inspect_err(|error| warn_throttled!("cannot update the issuer's condition: {error:#}")).is_ok()
}

struct WithoutIssuer;

impl Readiness for WithoutIssuer {
    fn not_ready(&self) -> Option<String> {
        Some("waiting for a valid CA in kubernetes.issuerSecret".to_owned())
    }
}

/// Waits while the issuer of a mesh without a previous CA is invalid. The peer cannot start without a certificate, so
/// this serves its metrics port meanwhile.
pub(super) async fn wait_for_first(config: &Config, api: &Bootstrap) -> anyhow::Result<()> {
    let telemetry = Telemetry::for_build(&config.node, meshgate_version::COMMIT, meshgate_version::PROFILE);
    let invalid = InvalidIssuer::new(&telemetry);
    let address = config.at(config.ports.metrics);
    let listener = TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address} (metrics)"))?;
    let waiting = async {
        while let Some(error) = api.mesh_ca().await.err().and_then(|error| error.downcast::<IssuerError>().ok()) {
            invalid.set(Some(&error));
            set_condition(api, Some(IssuerState::Invalid(error))).await;
            tokio::time::sleep(FIRST_ISSUER_POLL).await;
        }
    };
    let (_control, drain) = drain::channel();
    let health = Health { telemetry, readiness: Arc::new(WithoutIssuer) };
    tokio::select! {
        () = waiting => {}
        () = serve_shared(listener, health, drain, Handover::default()) => {}
    }
    Ok(())
}
