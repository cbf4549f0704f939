//! Directory mode's run folder: what all processes of one machine share.
//!
//! Each file is made by link-if-absent (write a temporary file, hard-link it to its name), so of
//! several processes that start at once one wins, file by file, and the others read what it wrote:
//! the mesh's name, then the CA's key, then the certificate for that key, then the trust bundle.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::KeyPair;
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};

use super::ca::{CaFiles, MeshCa, check_mesh_id, new_mesh_id};
use super::error::folder;
use super::files::{link_if_absent, private_folder, read_if_present, replace_private};
use super::{Authorities, IdentityError, NodeName, Trust, authority, pem};

/// Where the authorities are kept once the mesh has had another than its first.
const AUTHORITIES: &str = "authorities.json";
/// Where an operator asks for another one.
const ROTATE: &str = "rotate-ca";

/// A run folder that is open.
#[derive(Clone)]
pub struct RunDir {
    path: PathBuf,
    ca: MeshCa,
    first: Arc<Authorities>,
}

#[derive(Serialize, Deserialize)]
struct MeshFile {
    mesh_id: String,
}

impl RunDir {
    /// Opens the folder, and makes it and what it lacks. Refuses one that others can read.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, IdentityError> {
        let path = path.as_ref();
        private_folder(path)?;
        let mesh_id = mesh_id(path)?;
        let key_file = path.join("ca.key");
        let key = match read_if_present(&key_file)? {
            Some(text) => text,
            None => link_if_absent(&key_file, &authority::generate_key()?.serialize_pem())?,
        };
        let certificate_file = path.join("ca.crt");
        let certificate = match read_if_present(&certificate_file)? {
            Some(text) => text,
            None => {
                let key = KeyPair::from_pem(&key).map_err(|error| folder(path, format!("ca.key: {error}")))?;
                link_if_absent(&certificate_file, &pem(&authority::self_signed(&mesh_id, &key)?))?
            }
        };
        let trust_file = path.join("trust.pem");
        let roots = match read_if_present(&trust_file)? {
            Some(text) => text,
            None => link_if_absent(&trust_file, &certificate)?,
        };
        let files = CaFiles { mesh_id, key, certificate };
        let ca = MeshCa::open(&files, &roots, &format!("run folder {}", path.display()))?;
        let run = RunDir { path: path.to_owned(), ca, first: Arc::new(Authorities::first(&files)) };
        run.ca.follow(&run.authorities()?)?;
        Ok(run)
    }

    /// The mesh's authorities, as they are kept now.
    pub fn authorities(&self) -> Result<Authorities, IdentityError> {
        let path = self.path.join(AUTHORITIES);
        let Some(text) = read_if_present(&path)? else { return Ok(Authorities::clone(&self.first)) };
        serde_json::from_str(&text).map_err(|error| IdentityError::Content { path, reason: error.to_string() })
    }

    /// Keeps them. For who leads.
    pub fn keep(&self, authorities: &Authorities) -> Result<(), IdentityError> {
        let text = serde_json::to_string(authorities).map_err(|error| IdentityError::Issue(error.to_string()))?;
        replace_private(&self.path.join(AUTHORITIES), &text)
    }

    /// What the operator wrote to have another CA, if anything.
    pub fn rotation(&self) -> Result<Option<String>, IdentityError> {
        Ok(read_if_present(&self.path.join(ROTATE))?.map(|word| word.trim().to_owned()))
    }

    /// The folder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The mesh's name: 16 hexadecimal digits.
    pub fn mesh_id(&self) -> &str {
        self.ca.mesh_id()
    }

    /// Whom the mesh believes.
    pub fn trust(&self) -> &Trust {
        self.ca.trust()
    }

    /// The CA's certificate.
    pub fn ca_certificate(&self) -> &CertificateDer<'static> {
        self.ca.certificate()
    }

    /// See [`MeshCa::reset_secret`].
    pub fn reset_secret(&self, node: &NodeName) -> [u8; 32] {
        self.ca.reset_secret(node)
    }

    /// Where a node's listener keys are kept.
    pub fn keys_dir(&self, node: &NodeName) -> PathBuf {
        self.path.join("keys").join(&*node.0)
    }
}

impl AsRef<MeshCa> for RunDir {
    fn as_ref(&self) -> &MeshCa {
        &self.ca
    }
}

impl std::fmt::Debug for RunDir {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RunDir").field("path", &self.path).field("ca", &self.ca).finish_non_exhaustive()
    }
}

fn mesh_id(path: &Path) -> Result<String, IdentityError> {
    let file = path.join("mesh.json");
    let text = match read_if_present(&file)? {
        Some(text) => text,
        None => {
            let mesh = MeshFile { mesh_id: new_mesh_id() };
            let text = serde_json::to_string(&mesh).map_err(|error| folder(path, error.to_string()))?;
            link_if_absent(&file, &text)?
        }
    };
    let mesh: MeshFile = serde_json::from_str(&text).map_err(|error| folder(path, format!("mesh.json: {error}")))?;
    check_mesh_id(&mesh.mesh_id).map_err(|why| folder(path, format!("mesh.json: mesh_id {why}")))?;
    Ok(mesh.mesh_id)
}
