//! The folders and cookies of 0.3.0, whose resources have field 2000. See `testdata/v3/README.md`.

use meshgate_ambient::enrollment::Enrollment;
use meshgate_core::snapshot::{MeshMode, RemovedNode};
use meshgate_identity::RemovedNodes;

use crate::recording::{Recording, assert_response, basic};
use crate::support::{connect, eventually, exchange};
use crate::testdata;

const V3: Recording = Recording { name: "v3", gateway: 185 };

fn assert_settings_apply() {
    let response = V3.send("/changed/cart", Some("x-forwarded-for: 198.51.100.1, 198.51.100.2, 198.51.100.3"));
    for part in ["GET /v2/cart ", "x-client: 198.51.100.2", "x-host: a.test", "x-default: a.test"] {
        assert_response(&response, 200, part);
    }
    assert_response(&V3.send("/changed/docs/returns", None), 308, "location: https://docs.test/returns");
    assert_response(&V3.send("/login", Some("accept: text/html")), 302, "audience=till");
}

fn assert_restrictions_are_enforced() {
    assert_response(&V3.send("/staff", None), 401, "www-authenticate: Basic");
    assert_response(&V3.send("/staff", Some(&basic("ada:secret"))), 200, "x-user: ada");
    assert_response(&V3.send("/staff", Some("x-forwarded-for: 192.0.2.7, 198.51.100.3")), 200, "pod");
    assert_response(&V3.send("/staff/health", None), 200, "pod");
    assert_response(&V3.send("/admins", Some(&format!("authorization: Bearer {}", V3.client("token")))), 403, "");
    assert_response(&V3.send("/sticky/admin", None), 403, "");
    assert_response(&V3.send("/sticky/admin/health", None), 200, "pod");
}

/// The passwords and cookies are sealed with the key of a node set, in a named generation.
#[test]
fn access_rules_settings_and_node_sets_survive_an_upgrade() {
    V3.assert_survives_an_upgrade(|folder| {
        assert_settings_apply();
        assert_restrictions_are_enforced();
        eventually(folder, "the Ingress sets its cookie as ingress-nginx does", || {
            // `lowPortOffset` moves port 80 for a user who may not bind it.
            ["127.185.2.1:80", "127.185.2.1:18180"].iter().any(|address| {
                let response = connect(address).and_then(|stream| exchange(stream, "/old/", "")).unwrap_or_default();
                response.contains("Expires=") && !response.contains("SameSite")
            })
        });
    });
}

#[test]
fn the_file_of_removed_nodes_is_read() {
    let removed = RemovedNodes::default();
    removed.load(&testdata("v3/run")).unwrap();
    assert_eq!(removed.all(), [RemovedNode::new("gone", "1f0c", 8_000_000_000)].into());
}

#[test]
fn the_helpers_file_gives_pods_their_modes() {
    let enrollment = Enrollment::read(&testdata("v3/helper")).unwrap();
    assert_eq!(enrollment.mode("vault", "db"), MeshMode::Strict);
    assert_eq!(enrollment.mode("blog", "web"), MeshMode::Permissive);
    assert_eq!(enrollment.mode("shop", "plain"), MeshMode::Off);
}
