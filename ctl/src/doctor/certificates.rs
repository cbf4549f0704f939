//! Checks that every certificate is valid, and is not close to its expiry.

use std::time::Duration;

use meshgate_proto::admin::{CertificateInfo, ListCertificatesRequest};

use super::addresses::few;
use super::peer::{Peer, with_deadline};
use super::report::{self, Check, Status};
use crate::{certs, human};

const DAY: i64 = 24 * 3600;
/// The notice before a certificate expires, in seconds.
const NOTICE: i64 = 14 * DAY;
/// The notice for the mesh CA, whose rotation needs planning.
const CA_NOTICE: i64 = 90 * DAY;
/// The notice is at most this part of the lifetime, as in `certs`. Peers renew their own certificates when half is left.
const LIFETIME_PARTS: i64 = 6;

pub(super) async fn check(peer: &Peer, now: i64) -> Check {
    let check = Check::new(report::CERTIFICATES);
    let mut response = match peer.ask(peer.inspect().list_certificates(with_deadline(ListCertificatesRequest {}))).await
    {
        Ok(response) => response,
        Err(error) => return check.unreadable(error),
    };
    peer.retain_expected(&mut response.missing);
    // Peers ignore the expiry of a leader's certificate.
    let all: Vec<&CertificateInfo> = response.certificates.iter().filter(|it| it.kind != "leader").collect();
    let mut problems: Vec<_> = all.iter().filter_map(|it| problem(it, &all, now)).collect();
    problems.sort_by_key(|(status, advice, _)| (std::cmp::Reverse(*status), *advice));
    let mut check = check.passes(format!("each certificate is valid and not about to expire ({})", all.len()));
    for same in problems.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
        let (status, (noun, advice), _) = same[0];
        let state = if status == Status::Failed { "not valid" } else { "to replace soon" };
        let details = same.iter().map(|(_, _, line)| line.clone()).collect();
        check = check.problem(status, format!("{} {state}", human::count(same.len(), noun)), details, advice);
    }
    check.without(&response.missing)
}

/// What to call a certificate, and how to replace it.
type Remedy = (&'static str, &'static str);

fn problem(certificate: &CertificateInfo, all: &[&CertificateInfo], now: i64) -> Option<(Status, Remedy, String)> {
    let CertificateInfo { kind, name, not_before, not_after, .. } = certificate;
    let span = |time: &i64| human::age(Duration::from_secs(time.abs_diff(now)));
    let notice = if kind == "mesh_ca" { CA_NOTICE } else { NOTICE };
    let notice = notice.min(not_after.saturating_sub(*not_before) / LIFETIME_PARTS);
    let (status, state) = if *not_after <= now {
        (Status::Failed, format!("expired {} ago", span(not_after)))
    } else if *not_before > now {
        (Status::Failed, format!("is not valid for another {}", span(not_before)))
    } else if not_after.saturating_sub(now) < notice {
        (Status::Warning, format!("expires in {}", span(not_after)))
    } else {
        return None;
    };
    // A bundle still works for the clients of its other CAs.
    let is_valid_sibling =
        |it: &&CertificateInfo| it.kind == *kind && it.name == *name && (it.not_before..it.not_after).contains(&now);
    let status = if kind.ends_with("_ca") && all.iter().any(is_valid_sibling) { Status::Warning } else { status };
    let nodes: Vec<&str> = certificate.nodes.iter().map(String::as_str).collect();
    Some((status, remedy(kind), format!("{kind} {} {state} (on {})", certs::object(kind, name), few(&nodes))))
}

fn remedy(kind: &str) -> Remedy {
    match kind {
        "node" | "workload" => (
            "mesh certificate",
            "Peers renew these at half of their lifetime, so renewal is failing or a clock is wrong. Read the node's \
             log, and check that a reconciler runs and is reachable on TCP port 15445.",
        ),
        "mesh_ca" => ("mesh CA", "Rotate the mesh CA, as the TLS guide describes, or renew its issuer's Secret."),
        "client_ca" | "backend_ca" => ("CA certificate", "Replace the CA in the ConfigMap or Secret that holds it."),
        _ => (
            "certificate",
            "Put a valid certificate in the Secret; peers pick it up without a restart. With cert-manager, read \
             `kubectl -n NAMESPACE describe certificate`.",
        ),
    }
}
