//! A peer opens the state and run folders as 0.1.0 wrote them, and serves from them. There is no source and no
//! other peer, so all that it serves comes from those folders. `testdata/v1/folders/README.md` says how they were made.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use crate::support::{Process, connect, eventually, exchange, get, pod};
use crate::{copy_private, testdata};

/// The node, the pod and the listeners that the stored state names.
const NODE: u8 = 187;
const POD: &str = "127.187.9.9:18081";
const HTTP: &str = "127.187.1.1:18080";
const HTTPS: &str = "127.187.1.1:18443";
/// The Ingress's port 80, and where `lowPortOffset` puts it for a user who may not bind that.
const INGRESS: [&str; 2] = ["127.187.2.1:80", "127.187.2.1:18180"];

fn fixture() -> PathBuf {
    testdata("v1/folders")
}

fn get_over_tls(path: &str) -> Option<String> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(fixture().join("listener.pem")).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
    let config =
        config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots).with_no_client_auth();
    let tls = ClientConnection::new(Arc::new(config), "a.test".try_into().unwrap()).unwrap();
    exchange(StreamOwned::new(tls, connect(HTTPS)?), path, "")
}

fn assert_serves(folder: &Path) {
    let from_pod = |response: String| response.starts_with("HTTP/1.1 200") && response.ends_with("cart");
    // The base file: an HTTPRoute with a filter, and a certificate whose key is in the run folder.
    eventually(folder, "the HTTPRoute", || get(HTTP, "/cart") == Some((200, "cart".to_owned())));
    assert!(exchange(connect(HTTP).unwrap(), "/cart", "").unwrap().contains("x-from: base\r\n"));
    assert_eq!(get(HTTP, "/other").unwrap().0, 404);
    eventually(folder, "the HTTPS listener", || get_over_tls("/cart").is_some_and(from_pod));
    // The log: an Ingress with encrypted passwords.
    let ingress = |headers| exchange(INGRESS.into_iter().find_map(connect)?, "/", headers);
    let ada = "authorization: Basic YWRhOnNlY3JldA==\r\n";
    eventually(folder, "the Ingress", || ingress(ada).is_some_and(from_pod));
    assert!(ingress("").unwrap().starts_with("HTTP/1.1 401"));
}

#[test]
fn a_peer_serves_from_the_folders_of_the_first_release() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    for name in ["state", "run"] {
        copy_private(&fixture().join(name), &folder.join(name));
    }
    pod(POD, "cart");
    // The second start opens whatever the first one has made of the folders.
    for _ in 0..2 {
        let peer = Process::start(folder, NODE, "roles: [gateway]\nlowPortOffset: 18100\n");
        assert_serves(folder);
        peer.kill();
    }
}
