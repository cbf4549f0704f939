//! A peer names its build wherever an operator may look.

use std::process::Command;

use meshgate_proto::admin::ListPeersRequest;
use meshgate_version::{Build, COMMIT, PROFILE};

use crate::admin::Administered;
use crate::peer::declare;
use crate::support::MESHGATE;

#[test]
fn version_commit_and_profile_are_in_the_flag_the_log_the_metric_and_gossip() {
    let version = env!("CARGO_PKG_VERSION");
    let printed = String::from_utf8(Command::new(MESHGATE).arg("--version").output().unwrap().stdout).unwrap();
    assert!(printed.starts_with(&format!("meshgate {version} (commit {COMMIT}, profile {PROFILE}")), "{printed}");

    let folder = tempfile::tempdir().unwrap();
    declare(folder.path(), "", &[]);
    let Administered { peer, mut client, runtime } = Administered::start(folder.path(), 233, "");
    let labels = format!("version={version:?},commit={COMMIT:?},profile={PROFILE:?}");
    let log = peer.logged("");
    assert!(log[0].ends_with(&labels.replace(',', " ")), "{log:#?}");
    assert_eq!(peer.metric(&format!("meshgate_build_info{{{labels},node=\"n233\"}}")), 1);
    let members = runtime.block_on(client.list_peers(ListPeersRequest {})).unwrap().into_inner().peers;
    assert_eq!(Build::parse(&members[0].version), Build::current());

    if cfg!(debug_assertions) {
        assert!(printed.contains("profile dev, not optimized"), "{printed}");
        assert!(log[1].contains("WARN") && log[1].contains("not optimized"), "{log:#?}");
    }
}

#[test]
fn a_program_below_the_minimum_version_does_not_start() {
    let error = |min: &str| {
        let arguments = ["run", "--config", "/missing.yaml", "--min-version", min];
        String::from_utf8(Command::new(MESHGATE).args(arguments).output().unwrap().stderr).unwrap()
    };
    assert!(error("99.0.0").contains("but 99.0.0 or later is required"), "{}", error("99.0.0"));
    assert!(error("0.3.0").contains("/missing.yaml"), "{}", error("0.3.0"));
}
