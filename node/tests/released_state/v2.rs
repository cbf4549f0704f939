//! The folders and cookies of 0.2.0, with RoutePolicies, sealed secrets and ambient pods. See `testdata/v2/README.md`.

use std::fs::{self, File};
use std::process::Command;

use meshgate_ambient::enrollment::Enrollment;
use meshgate_core::snapshot::MeshMode;
use serde_json::json;

use crate::recording::Recording;
use crate::testdata;

#[test]
fn policies_cookies_and_enrollment_survive_an_upgrade() {
    Recording { name: "v2", gateway: 188 }.assert_survives_an_upgrade(|_| ());
}

#[test]
fn the_helpers_file_gives_pods_their_modes() {
    let enrollment = Enrollment::read(&testdata("v2/helper")).unwrap();
    assert_eq!(enrollment.mode("vault", "db"), MeshMode::Strict);
    assert_eq!(enrollment.mode("vault", "not-yet-started"), MeshMode::Strict);
    assert_eq!(enrollment.mode("blog", "web"), MeshMode::Permissive);
    assert_eq!(enrollment.mode("shop", "plain"), MeshMode::Off);
}

#[test]
fn the_cni_plugin_holds_back_a_stored_strict_pod_while_the_helper_is_down() {
    let folder = tempfile::tempdir().unwrap();
    let config = json!({"socket": folder.path().join("absent.sock"), "stateDir": testdata("v2/helper")});
    let input = folder.path().join("config.json");
    fs::write(&input, config.to_string()).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_meshgate"))
        .arg("cni")
        .envs([("CNI_COMMAND", "ADD"), ("CNI_ARGS", "K8S_POD_NAMESPACE=vault;K8S_POD_NAME=db")])
        .stdin(File::open(input).unwrap())
        .output()
        .unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stdout).contains("pod vault/db is strict"), "{output:?}");
}
