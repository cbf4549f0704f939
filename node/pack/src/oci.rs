//! Encodes an image of one layer as an OCI archive, which containerd, kind, Podman, skopeo and Docker read.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Error, Result, bail, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use serde_json::{Value, json};

use crate::archive::{Archive, Entry, gzip};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const MAX_TAG: usize = 128;

/// The full name of an image, such as `registry.example/team/meshgate:1.0.0`.
#[derive(Clone)]
pub(crate) struct Reference {
    pub repository: String,
    pub tag: String,
}

impl FromStr for Reference {
    type Err = Error;

    fn from_str(text: &str) -> Result<Reference> {
        let split = text.rsplit_once(':').filter(|(_, tag)| is_tag(tag));
        let (repository, tag) = split.with_context(|| format!("'{text}' must end with a tag, such as :1.0.0"))?;
        ensure!(
            repository.split_once('/').is_some_and(|(host, path)| is_host(host) && path.split('/').all(is_name)),
            "'{repository}' must be a host and a path in lower case, such as registry.example/team/meshgate or \
             localhost:5000/meshgate"
        );
        Ok(Reference { repository: repository.to_owned(), tag: tag.to_owned() })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.repository, self.tag)
    }
}

fn is_tag(tag: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "_.-".contains(letter);
    (1..=MAX_TAG).contains(&tag.len()) && !tag.starts_with(['.', '-']) && tag.chars().all(is_allowed)
}

/// Without a dot or a port, container runtimes would take the host for a user of Docker Hub.
fn is_host(host: &str) -> bool {
    let is_port = |port: &str| port.parse::<u16>().is_ok() && !port.starts_with('+');
    let is_domain = |domain: &str| is_name(domain) && !domain.contains('_');
    match host.split_once(':') {
        Some((domain, port)) => is_domain(domain) && is_port(port),
        None => is_domain(host) && host.contains('.'),
    }
}

/// Lower-case letters and digits, joined by the separators that registries accept.
fn is_name(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let is_separator = |run: &str| matches!(run, "." | "_" | "__") || run.chars().all(|letter| letter == '-');
    name.starts_with(is_plain) && name.ends_with(is_plain) && name.split(is_plain).all(is_separator)
}

/// This machine's architecture, as images and Kubernetes name it.
pub(crate) fn architecture() -> Result<&'static str> {
    match std::env::consts::ARCH {
        "x86_64" => Ok("amd64"),
        "aarch64" => Ok("arm64"),
        other => bail!("meshgate runs on amd64 and arm64, but this machine is {other}"),
    }
}

/// `container` is the `config` of the image's configuration: its entrypoint, user and so on.
pub(crate) fn encode(reference: &Reference, files: Archive, container: &Value) -> Result<Vec<u8>> {
    let files = files.into_tar()?;
    let config = json!({
        "architecture": architecture()?,
        "os": "linux",
        "config": container,
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", sha256(&files))]},
    });
    let mut archive = Archive::default();
    let layer = Blob::add(&mut archive, LAYER, gzip(&files)?);
    let config = Blob::add(&mut archive, CONFIG, config.to_string().into());
    let manifest =
        json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config.descriptor, "layers": [layer.descriptor]});
    let mut manifest = Blob::add(&mut archive, MANIFEST, manifest.to_string().into());

    let name = reference.to_string();
    manifest.descriptor["annotations"] =
        json!({"io.containerd.image.name": name, "org.opencontainers.image.ref.name": name});
    let documents = [
        ("oci-layout", json!({"imageLayoutVersion": "1.0.0"})),
        ("index.json", json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [manifest.descriptor]})),
        // `docker load` needs this file, unless Docker stores its images in containerd.
        ("manifest.json", json!([{"Config": config.path, "RepoTags": [name], "Layers": [layer.path]}])),
    ];
    for (path, document) in documents {
        archive.add(path, Entry::File(document.to_string().into()));
    }
    archive.into_tar()
}

/// A file of the archive that is named by its digest.
struct Blob {
    path: String,
    descriptor: Value,
}

impl Blob {
    fn add(archive: &mut Archive, media_type: &str, bytes: Vec<u8>) -> Blob {
        let hash = sha256(&bytes);
        let descriptor = json!({"mediaType": media_type, "digest": format!("sha256:{hash}"), "size": bytes.len()});
        let path = format!("blobs/sha256/{hash}");
        archive.add(&path, Entry::File(bytes));
        Blob { path, descriptor }
    }
}

fn sha256(bytes: &[u8]) -> String {
    digest(&SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_needs_a_registry_a_lower_case_path_and_a_tag() {
        for valid in ["meshgate.dev/meshgate:0.4.0", "localhost:5000/a__b/c--d.e:V1_x", "10.0.0.1:443/m:1"] {
            assert_eq!(valid.parse::<Reference>().unwrap().to_string(), valid);
        }
        let without_tag = ["a.example/m", "a.example:5000/m", "a.example/m:", "a.example/m:-1", "a.example/m:1+2"];
        let wrong_host = ["m:1", "team/m:1", "https://a.example/m:1", "a.example:x/m:1", "a_b.example/m:1", "/m:1"];
        let wrong_path = ["a.example/Team/m:1", "a.example//m:1", "a.example/a..b:1", "a.example/-m:1", "a.b/c d:1"];
        for invalid in without_tag.iter().chain(&wrong_host).chain(&wrong_path) {
            assert!(invalid.parse::<Reference>().is_err(), "{invalid}");
        }
    }
}
