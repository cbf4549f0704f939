//! meshctl in a shell: a narrow terminal, closed pipes, kubectl's habits and a mistyped `--write`.

use std::fs::{self, File};
use std::io::Read;

use rustix::fs::{Mode, OFlags};
use rustix::pty::{self, OpenptFlags};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::fake::{self, mesh, meshctl, nobody};

const MANIFEST: &str = "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n";

/// What meshctl writes to stdout and stderr on a pseudoterminal.
pub fn on_terminal(args: &str, columns: u16) -> String {
    let reader = pty::openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    pty::unlockpt(&reader).unwrap();
    let name = pty::ptsname(&reader, Vec::new()).unwrap();
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let writer = rustix::fs::open(name.as_c_str(), flags, Mode::empty()).unwrap();
    tcsetwinsize(&writer, Winsize { ws_row: 24, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
    let mut command = meshctl(args);
    command.env("TERM", "xterm").env("NO_COLOR", "1").stdout(writer.try_clone().unwrap()).stderr(writer);
    let mut child = command.spawn().unwrap();
    drop(command);
    let mut output = Vec::new();
    // A pseudoterminal reports its end as an error.
    let _ = File::from(reader).read_to_end(&mut output);
    child.wait().unwrap();
    String::from_utf8(output).unwrap()
}

#[test]
fn tables_notes_and_errors_fit() {
    let peer = mesh::fake().serve();
    let verbs = ["routes", "gateways", "endpoints", "certs", "peers", "mesh", "analyze", "status", "verify", "version"];
    for server in [peer.address.clone(), nobody()] {
        for verb in verbs {
            for columns in [80, 100] {
                let text = on_terminal(&format!("{verb} --server {server}"), columns);
                let widest = text.lines().map(|line| line.chars().count()).max().unwrap();
                assert!(widest <= usize::from(columns), "{verb} at {columns}:\n{text}");
            }
        }
    }
}

#[test]
fn peers_keeps_its_details_for_pipes_and_wide() {
    let peer = mesh::fake().serve();
    let narrow = on_terminal(&format!("peers --server {}", peer.address), 80);
    let wide = on_terminal(&format!("peers -o wide --server {}", peer.address), 80);
    let piped = peer.run("peers").stdout;
    assert!(narrow.contains("MTU"), "{narrow}");
    for column in ["ROOT", "GSO"] {
        assert_eq!([&narrow, &wide, &piped].map(|text| text.contains(column)), [false, true, true], "{column}");
    }
}

#[test]
fn a_closed_stderr_does_not_change_the_exit_code() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, MANIFEST).unwrap();
    for verb in ["analyze", "migrate ingress-nginx", "migrate gateway-api --write -", "analyze -o markdown"] {
        let args = format!("{verb} -f {}", file.path().display());
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let status = meshctl(&args).stdout(writer.try_clone().unwrap()).stderr(writer).status().unwrap();
        assert_eq!(status.code(), Some(fake::run(&args).code), "{verb}");
    }
}

#[test]
fn a_namespace_and_get_may_precede_the_subcommand() {
    let peer = mesh::fake().serve();
    let run = peer.run("-n shop get routes -o name");
    assert_ne!(run.code, 2, "{}", run.stderr);
    assert_eq!(run.stdout, peer.run("routes -n shop -o name").stdout);
}

#[test]
fn migrate_does_not_overwrite_an_input() {
    let ingress = "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a}, \
                   spec: {ingressClassName: nginx, defaultBackend: {service: {name: a, port: {number: 80}}}}}\n";
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.yaml");
    let link = folder.path().join("link");
    fs::write(&file, ingress).unwrap();
    fs::hard_link(&file, &link).unwrap();
    for input in [file.as_path(), link.as_path(), folder.path()] {
        let run = fake::run(&format!("migrate ingress-nginx -f {} --write {}", input.display(), file.display()));
        assert!(run.code == 2 && run.stderr.contains("is an input"), "{}", run.stderr);
        assert_eq!(fs::read_to_string(&file).unwrap(), ingress);
    }
}

#[test]
fn narrow_routes_keep_their_names() {
    let peer = mesh::fake().serve();
    let text = on_terminal(&format!("routes --server {}", peer.address), 80);
    assert!(text.contains(" shop/cart#2 ") && text.contains(" cart:8080") && !text.contains('…'), "{text}");
}

#[test]
fn an_empty_namespace_is_not_called_misspelt() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, MANIFEST).unwrap();
    let run = fake::run(&format!("analyze -n shop -f {}", file.path().display()));
    assert!(run.code == 0 && !run.stderr.contains("spelling"), "{}", run.stderr);
}

#[test]
fn long_names_of_routes_take_the_room_of_paths_and_backends() {
    let fake = mesh::fake();
    {
        let mut listed = fake.routes.lock().unwrap();
        listed.routes[0].host = "checkout.eu.shop.example".into();
        listed.routes[0].name = "checkout-to-payments".into();
        listed.routes[0].path = "/api/v2/checkout/payments/*".into();
    }
    let peer = fake.serve();
    let text = on_terminal(&format!("routes --server {}", peer.address), 80);
    assert!(text.contains("checkout.eu.shop.example ") && text.contains(" shop/checkout-to-payments#2"), "{text}");
    assert!(text.contains("backends do not fit") && text.lines().all(|line| line.chars().count() <= 80), "{text}");
}

#[test]
fn get_with_a_kind_and_no_name_lists_that_kind() {
    let peer = mesh::fake().serve();
    let all = peer.run("routes -o name").stdout;
    let of_kind = |kind: &str| String::from_iter(all.split_inclusive('\n').filter(|name| name.starts_with(kind)));
    assert!(!of_kind("httproute/").is_empty(), "{all}");
    assert_eq!(peer.run("get httproutes -A -o name").stdout, of_kind("httproute/"));
    let run = peer.run("get ingress -o name");
    assert_eq!((run.code, run.stdout), (0, of_kind("ingress/")));
}

#[test]
fn the_help_has_a_commands_own_flags_before_the_global_ones() {
    let help = fake::run("tap --help").stdout;
    let (own, global) = help.split_once("Global options:").unwrap();
    assert!(own.contains("--count") && !own.contains("--server") && global.contains("--server"), "{help}");
}
