//! Changes to the revocation lists of a CA bundle.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, IsCa, KeyIdMethod, KeyPair,
    date_time_ymd,
};
use serde_json::json;

use super::objects::{ROUTES, replaced, yaml};
use super::{Sides, changes, policy, two_routes};

const BUNDLE: &str = "caCertificateRefs: [{group: '', kind: ConfigMap, name: ca}]";

/// One ConfigMap without a list, with a list, and with a renewed list.
fn bundles() -> [String; 3] {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let root = CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap();
    let list = |number: u64| {
        let parameters = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2999, 1, 1),
            crl_number: number.into(),
            issuing_distribution_point: None,
            revoked_certs: Vec::new(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        parameters.signed_by(&root).unwrap().pem().unwrap()
    };
    [String::new(), list(1), list(2)].map(|list| {
        let data = json!({"ca.crt": root.pem(), "ca.crl": list});
        format!("\n---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: ca}}, data: {data}}}\n")
    })
}

fn sides(objects: &str, before: &str, after: &str) -> Sides {
    Sides::new("", "").with("before", [objects, before].concat()).with("after", [objects, after].concat())
}

#[test]
fn removed_lists_are_a_lost_restriction() {
    let gateway = yaml(&replaced(ROUTES, "default: {}", &format!("default: {{validation: {{{BUNDLE}}}}}")));
    let [none, first, renewed] = bundles();
    for (before, after, kind) in [
        (&first, &none, "lost_restriction"),
        (&none, &first, "added_restriction"),
        (&first, &renewed, "changed_restriction"),
    ] {
        let report = serde_json::from_str(&sides(&gateway, before, after).compare("-o json").stdout).unwrap();
        let found = changes(&report);
        assert!(!found.is_empty() && found.iter().all(|it| it[0] == kind && it[2] == "revocation lists"), "{report:#}");
    }
}

#[test]
fn lists_beside_the_cas_of_a_server_are_no_change() {
    let tls = format!(
        "{{apiVersion: gateway.networking.k8s.io/v1, kind: BackendTLSPolicy, metadata: {{name: auth}}, spec: \
         {{targetRefs: [{{group: '', kind: Service, name: auth}}], validation: {{hostname: a.example, {BUNDLE}}}}}}}"
    );
    let objects =
        two_routes(["p", "p"], &policy("p", "externalAuth: {backendRef: {name: auth, port: 81}}")) + &yaml(&tls);
    let [none, first, _] = bundles();
    let [other_ca, ..] = bundles();
    for (after, code) in [(first, 0), (other_ca, 1)] {
        let run = sides(&objects, &none, &after).run("before after");
        assert_eq!(run.code, code, "{}{}", run.stdout, run.stderr);
    }
}
