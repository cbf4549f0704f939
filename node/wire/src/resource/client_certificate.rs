//! Client certificate settings to messages and back.

use meshgate_core::snapshot::{
    CertificateForwarding, ClientCertificateCheck, ClientCertificateMode, ClientCertificateRules, feature,
};
use meshgate_proto::snapshot as pb;

use crate::commit::key_to_proto;

pub(super) fn check_to_proto(check: &ClientCertificateCheck) -> pb::ClientCertificateCheck {
    let ClientCertificateRules { mode, depth, subject, error_page, forward } = check.rules.clone();
    let mode = match mode {
        ClientCertificateMode::Required => pb::ClientCertificateMode::Required,
        ClientCertificateMode::Optional => pb::ClientCertificateMode::Optional,
        ClientCertificateMode::OptionalAnyIssuer => pb::ClientCertificateMode::OptionalAnyIssuer,
    };
    let (trust, allow_plain) = (Some(key_to_proto(&check.trust)), check.allow_plain);
    pb::ClientCertificateCheck { trust, mode: mode.into(), depth, subject, error_page, forward, allow_plain }
}

pub(super) fn rules_from_proto(message: &pb::ClientCertificateCheck) -> ClientCertificateRules {
    ClientCertificateRules {
        mode: match message.mode() {
            pb::ClientCertificateMode::Required => ClientCertificateMode::Required,
            pb::ClientCertificateMode::Optional => ClientCertificateMode::Optional,
            pb::ClientCertificateMode::OptionalAnyIssuer => ClientCertificateMode::OptionalAnyIssuer,
        },
        depth: message.depth,
        subject: message.subject.clone(),
        error_page: message.error_page.clone(),
        forward: message.forward,
    }
}

pub(super) fn forwarding_to_proto(forwarding: CertificateForwarding) -> i32 {
    i32::from(match forwarding {
        CertificateForwarding::Disabled => pb::CertificateForwarding::Disabled,
        CertificateForwarding::Leaf => pb::CertificateForwarding::Leaf,
        CertificateForwarding::Chain => pb::CertificateForwarding::Chain,
    })
}

pub(super) fn forwarding_from_proto(number: i32) -> CertificateForwarding {
    match pb::CertificateForwarding::try_from(number) {
        Ok(pb::CertificateForwarding::Disabled) => CertificateForwarding::Disabled,
        Ok(pb::CertificateForwarding::Chain) => CertificateForwarding::Chain,
        Ok(pb::CertificateForwarding::Leaf) | Err(_) => CertificateForwarding::Leaf,
    }
}

/// The feature that a Gateway with this setting needs, if any.
pub(super) fn needs(forwarding: Option<CertificateForwarding>) -> Option<u32> {
    forwarding.filter(|forwarding| *forwarding != CertificateForwarding::Disabled).map(|_| feature::CLIENT_CERT)
}
