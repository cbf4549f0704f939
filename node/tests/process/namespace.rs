//! Network namespaces that end with their test.

use std::fs::File;
use std::os::fd::AsFd as _;
use std::process::Command;
use std::thread;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Runs `ip` in the namespace of this thread.
pub fn ip(arguments: &str) {
    assert!(Command::new("ip").args(arguments.split(' ')).status().unwrap().success(), "ip {arguments}");
}

/// Runs a test on a thread in a new network namespace. Its threads and processes inherit the namespace.
pub fn in_new_namespace(name: &str, test: impl FnOnce() + Send) {
    let name = format!("meshgate-{}-{name}", std::process::id());
    ip(&format!("netns add {name}"));
    let namespace = File::open(format!("/run/netns/{name}")).unwrap();
    ip(&format!("netns del {name}"));
    thread::scope(|scope| {
        scope.spawn(|| {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            ip("link set lo up");
            test();
        });
    });
}
