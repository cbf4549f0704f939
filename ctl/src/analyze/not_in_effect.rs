//! Adds to a listing what was declared and is not in effect. A peer's table has only what works, so that comes from the
//! leader's findings.

use std::time::Duration;

use meshgate_api::translation::code;
use meshgate_core::compile::code_groups::{BACKENDS, CERTIFICATES, UNATTACHED};
use meshgate_proto::admin::ListFindingsRequest;
use serde::Serialize;
use tonic::Response;

use super::file_errors::{is_file_error, once_per_file};
use super::grouped::grouped;
use super::{LEADER_TIMEOUT, sentence, sort};
use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::Outcome;
use crate::kinds::ROUTE_KINDS;
use crate::listing::{Listing, View};
use crate::missing::Missing;
use crate::output::Finding;
use crate::screen::Screen;

/// The most findings that are printed below a table.
const MAX_NOTES: usize = 10;
const GATEWAY_KINDS: [&str; 5] = ["Gateway", "ListenerSet", "GatewayClass", "IngressClass", "GatewayParameters"];
const BACKEND_KINDS: [&str; 5] = ["Service", "EndpointSlice", "XBackend", "ServiceImport", "InferencePool"];

/// What a listing is about.
#[derive(Clone, Copy)]
pub enum Subject {
    Gateways,
    Routes,
    Backends,
    Certificates,
    Files,
    Everything,
}

impl Subject {
    fn covers(self, finding: &Finding) -> bool {
        let kind = finding.object.kind.as_str();
        let code = finding.code.as_str();
        if finding.severity != "error" && !UNATTACHED.contains(&code) {
            return false;
        }
        match self {
            _ if is_file_error(finding) => true,
            Self::Files => false,
            Self::Gateways => GATEWAY_KINDS.contains(&kind),
            // The routes of a listener that is not served have no findings of their own.
            Self::Routes => ROUTE_KINDS.contains(&kind) || GATEWAY_KINDS.contains(&kind),
            Self::Backends => BACKEND_KINDS.contains(&kind) || BACKENDS.contains(&code),
            Self::Certificates => {
                kind == "Secret"
                    || [code::CERTIFICATE, code::KEY_MISMATCH].contains(&code)
                    || CERTIFICATES.contains(&code)
            }
            Self::Everything => true,
        }
    }
}

/// The leader's findings; `None` if it does not respond. Peers serve without a leader, so that is no reason to fail, or
/// to try another server.
pub async fn leader_findings(mesh: &Mesh) -> Option<Vec<Finding>> {
    leader_findings_within(mesh, LEADER_TIMEOUT).await
}

/// Like [`leader_findings`], with another timeout.
pub async fn leader_findings_within(mesh: &Mesh, timeout: Duration) -> Option<Vec<Finding>> {
    let call = mesh.call(RESPONSE_TIMEOUT, async |mut peer| {
        let response = tokio::time::timeout(timeout, peer.list_findings(ListFindingsRequest::default())).await;
        Ok(Response::new(response.ok().and_then(Result::ok)))
    });
    let response = call.await.ok().flatten()?.into_inner();
    Some(response.findings.into_iter().map(Finding::from).collect())
}

/// A document, and what is absent from it or does not work as declared.
#[derive(PartialEq, Serialize)]
pub struct Checked<L> {
    /// What is in effect.
    #[serde(flatten)]
    pub listing: L,
    /// `null` if the leader did not respond.
    not_in_effect: Option<Vec<Finding>>,
}

impl<L> Checked<L> {
    /// Keeps those of the leader's findings that are about the subject.
    pub fn new(listing: L, subject: Subject, mut findings: Option<Vec<Finding>>) -> Self {
        if let Some(findings) = &mut findings {
            findings.retain(|finding| subject.covers(finding));
            sort(findings);
            *findings = once_per_file(findings);
        }
        Self { listing, not_in_effect: findings }
    }

    /// Applies a filter of the listing to the findings, except those of files.
    pub fn filter(mut self, keep: impl Fn(&Finding) -> bool) -> Self {
        if let Some(findings) = &mut self.not_in_effect {
            findings.retain(|finding| is_file_error(finding) || keep(finding));
        }
        self
    }

    /// Applies `-n`, unless the namespace is empty. A class may concern any namespace.
    pub fn in_namespace(self, namespace: &str) -> Self {
        self.filter(|it| namespace.is_empty() || it.object.namespace.is_empty() || it.object.namespace == namespace)
    }

    /// Whether anything is known not to be in effect.
    pub fn has_findings(&self) -> bool {
        self.not_in_effect.as_ref().is_some_and(|findings| !findings.is_empty())
    }

    /// The lines for stderr.
    pub fn notes(&self) -> Vec<String> {
        let Some(findings) = &self.not_in_effect else {
            return vec![
                "warning: no leader responded, so rejected objects are not shown and errors are unknown".to_owned(),
            ];
        };
        let groups = grouped(findings);
        let mut notes = Vec::from_iter(groups.iter().flat_map(|group| group.lines(sentence)).take(MAX_NOTES));
        if findings.len() > MAX_NOTES {
            notes.push(format!("And {} more; `meshctl analyze` shows all.", findings.len() - MAX_NOTES));
        }
        notes
    }
}

impl<L: Listing> Listing for Checked<L> {
    fn view(&self, screen: &Screen) -> View {
        let mut view = self.listing.view(screen);
        view.notes.extend(self.notes());
        view
    }

    fn missing(&self) -> &[Missing] {
        self.listing.missing()
    }

    fn outcome(&self) -> Outcome {
        let has_error = self.not_in_effect.iter().flatten().any(|finding| finding.severity == "error");
        if has_error { Outcome::Finding } else { self.listing.outcome() }
    }
}
