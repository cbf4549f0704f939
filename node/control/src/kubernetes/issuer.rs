//! Reads the Secret of an outside issuer, and reports its state. A Secret has no status, so the condition is on the
//! reconcilers' Service.

use anyhow::Context as _;
use k8s_openapi::api::core::v1::{Secret, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::{Patch, PatchParams};
use meshgate_identity::{IssuerError, IssuerFault, OutsideIssuer};
use serde_json::json;

use super::bootstrap::{Bootstrap, JOIN_SERVICE};

/// The type of the condition.
const CONDITION: &str = "IssuerReady";

/// How far the mesh uses the issuer that is in the Secret now.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IssuerState {
    /// It is the only CA.
    InUse,
    /// It is valid, and a rotation is in progress.
    Rotating,
    /// It was rejected.
    Invalid(IssuerError),
}

impl IssuerState {
    fn reason(&self) -> &'static str {
        match self {
            IssuerState::InUse => "InUse",
            IssuerState::Rotating => "Rotating",
            IssuerState::Invalid(error) => error.fault.reason(),
        }
    }

    fn message(&self) -> String {
        match self {
            IssuerState::InUse => "the issuer is the mesh's only CA".to_owned(),
            IssuerState::Rotating => "the issuer is valid, and the mesh is rotating to it".to_owned(),
            IssuerState::Invalid(error) => error.to_string(),
        }
    }
}

impl Bootstrap {
    /// Takes the mesh's CA from this Secret. [`Bootstrap::mesh_ca`] then fails with an [`IssuerError`] while it is
    /// invalid and the mesh has no previous CA.
    #[must_use]
    pub fn with_issuer(self, issuer_secret: Option<String>) -> Self {
        Bootstrap { issuer_secret, ..self }
    }

    /// Reads and checks the issuer.
    ///
    /// # Errors
    /// None is configured, or the request fails, which says nothing about the issuer.
    pub async fn issuer(&self, mesh_id: &str) -> anyhow::Result<Result<OutsideIssuer, IssuerError>> {
        let name = self.issuer_secret.as_deref().context("kubernetes.issuerSecret is not set")?;
        let object = format!("Secret {}/{name}", self.namespace);
        let api: Api<Secret> = Api::namespaced(self.client.clone(), &self.namespace);
        let Some(secret) = api.get_opt(name).await.context(object.clone())? else {
            return Ok(Err(IssuerFault::Missing.because(format!("{object} does not exist"))));
        };
        let data = secret.data.unwrap_or_default();
        let field = |name: &str| data.get(name).map(|bytes| bytes.0.as_slice()).unwrap_or_default();
        let issuer = OutsideIssuer::new(mesh_id, field("tls.crt"), field("tls.key"));
        Ok(issuer.map_err(|error| error.fault.because(format!("{object}: {error}"))))
    }

    /// Writes the condition if it differs. `None` removes it.
    ///
    /// # Errors
    /// The request fails. A retry is safe.
    pub async fn set_issuer_condition(&self, state: Option<&IssuerState>) -> anyhow::Result<()> {
        let object = || format!("the status of Service {}/{JOIN_SERVICE}", self.namespace);
        let api: Api<Service> = Api::namespaced(self.client.clone(), &self.namespace);
        let Some(service) = api.get_opt(JOIN_SERVICE).await.with_context(object)? else { return Ok(()) };
        let conditions = service.status.and_then(|status| status.conditions).unwrap_or_default();
        let before = conditions.into_iter().find(|condition| condition.type_ == CONDITION);
        if before.as_ref().map(|before| before.message.clone()) == state.map(IssuerState::message) {
            return Ok(());
        }
        let condition = match state {
            None => json!({"type": CONDITION, "$patch": "delete"}),
            Some(state) => {
                let status = if matches!(state, IssuerState::Invalid(_)) { "False" } else { "True" };
                let since = before.filter(|before| before.status == status).map(|before| before.last_transition_time);
                json!({
                    "type": CONDITION, "status": status, "reason": state.reason(), "message": state.message(),
                    "lastTransitionTime": since.unwrap_or_else(|| Time(Timestamp::now())),
                })
            }
        };
        let patch = Patch::Strategic(json!({"status": {"conditions": [condition]}}));
        api.patch_status(JOIN_SERVICE, &PatchParams::default(), &patch).await.map(drop).with_context(object)
    }
}
