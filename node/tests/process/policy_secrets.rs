//! The secrets of policies work on every peer, and are neither stored nor logged in the clear.

use std::fs;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::admin::manifest;
use crate::peer::{HTTP, Peer, declare, redirect};
use crate::support::{connect, exchange};

const PASSWORD: &str = "the-password-of-ada";
const API_KEY: &str = "the-key-of-the-till";
const CLIENT_SECRET: &str = "the-secret-of-the-client";
const COLLECTOR_TOKEN: &str = "the-token-of-the-collector";
/// Not secret, so finding them shows that the search can read the stored policies.
const CLIENT_ID: &str = "the-id-of-the-client";
const SERVICE_NAME: &str = "the-name-of-the-service";

/// The files below `path` that contain `text`.
fn containing(path: &Path, text: &str) -> Vec<PathBuf> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().flat_map(|entry| containing(&entry.path(), text)).collect();
    }
    let bytes = fs::read(path).unwrap_or_default();
    Vec::from_iter(bytes.windows(text.len()).any(|part| part == text.as_bytes()).then(|| path.to_owned()))
}

#[test]
fn secrets_are_sealed_in_the_state_and_run_folders() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    declare(folder, "", &[]);
    let leader = Peer::start(folder, 127, &["env"], "seeds: [128]\n");
    let gateway = Peer::start(folder, 128, &["env"], "roles: [gateway]\nseeds: [127]\n");
    leader.wait_until_serving();
    gateway.wait_until_serving();

    // Added now, the policies reach the log of changes, which is not compressed.
    let hash = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, PASSWORD.as_bytes()));
    let login = "issuer: 'http://id.test', backendRef: {name: id, port: 80}, clientSecretRef: {name: login}";
    let collector =
        format!("{{backendRef: {{name: id, port: 80}}, headers: [{{name: token, value: {COLLECTOR_TOKEN}}}]}}");
    let tracing = format!(
        "spec: {{targetRefs: [{{group: gateway.networking.k8s.io, kind: Gateway, name: web}}], \
         tracing: {{mode: Enabled, serviceName: {SERVICE_NAME}, provider: {collector}}}}}"
    );
    let mut objects = vec![
        manifest("Service", "id", "spec: {ports: [{port: 80}]}"),
        manifest("XTelemetryPolicy", "traces", &tracing),
    ];
    for (name, data, restriction) in [
        ("users", format!("auth: 'ada:{{SHA}}{hash}'"), "basicAuth: {secretRef: {name: users}}".to_owned()),
        ("keys", format!("till: {API_KEY}"), "apiKeys: {secretRefs: [{name: keys}]}".to_owned()),
        ("login", format!("client-secret: {CLIENT_SECRET}"), format!("oidc: {{{login}, clientID: {CLIENT_ID}}}")),
    ] {
        let policy = format!("spec: {{targetRefs: [{{kind: HTTPRoute, name: {name}}}], {restriction}}}");
        let secret = manifest("Secret", name, &format!("stringData: {{{data}}}"));
        objects.extend([redirect(name), secret, manifest("RoutePolicy", name, &policy)]);
    }
    declare(folder, "", &objects);
    let basic = format!("authorization: Basic {}\r\n", STANDARD.encode(format!("ada:{PASSWORD}")));
    for (path, header) in [("/users", basic), ("/keys", format!("x-api-key: {API_KEY}\r\n"))] {
        let responds = |header: &str, status: &str| {
            let response = connect(&gateway.at(HTTP)).and_then(|stream| exchange(stream, path, header));
            response.is_some_and(|response| response.split(' ').nth(1) == Some(status))
        };
        gateway.eventually("the credential is accepted", || responds(&header, "302"));
        assert!(responds("", "401"), "{path}");
    }
    for state in ["state-127", "state-128"] {
        let is_stored = |text| !containing(&folder.join(state), text).is_empty();
        gateway.eventually("the policies are stored", || is_stored(CLIENT_ID) && is_stored(SERVICE_NAME));
    }

    let key_digest: String = digest(&SHA256, API_KEY.as_bytes()).as_ref().iter().map(|b| format!("{b:02x}")).collect();
    // In directory mode, the leader keeps copies of the source's own files on the run folder's tmpfs.
    let manifests = [folder.join("source"), folder.join("run/last-good")];
    for secret in [PASSWORD, &hash, API_KEY, &key_digest, CLIENT_SECRET, COLLECTOR_TOKEN] {
        for spelling in [secret.to_owned(), STANDARD.encode(secret)] {
            let mut found = containing(folder, &spelling);
            found.retain(|path| !manifests.iter().any(|manifests| path.starts_with(manifests)));
            assert!(found.is_empty(), "{secret} is in {found:?}");
        }
    }
}
