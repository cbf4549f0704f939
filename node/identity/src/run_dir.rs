//! The run folder of directory mode, which holds the CA that all processes on one machine share.
//!
//! Each file is written under a temporary name and then hard-linked into place. When several processes start at once,
//! one wins each file and the others read it. The order is mesh ID, CA key, CA certificate, trust bundle.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::KeyPair;
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};

use super::ca::{CaFiles, MeshCa, check_mesh_id, new_mesh_id};
use super::error::folder;
use super::files::{link_if_absent, private_folder, read_if_present, replace_private};
use super::{Authorities, IdentityError, NodeName, Trust, authority, pem};

/// The file with the rotation state. It exists once a rotation has started.
const AUTHORITIES: &str = "authorities.json";
/// The file that an operator writes to request a CA rotation.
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
    /// Checks, without changing anything, that [`RunDir::open`] would accept a folder that exists.
    ///
    /// # Errors
    /// Another user owns the folder or can access it.
    pub fn check_access(path: &Path) -> Result<(), IdentityError> {
        crate::files::check_private(path)
    }

    /// Opens the folder, and creates it and any missing files. Refuses a folder that other users can access.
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

    /// Reads the rotation state.
    pub fn authorities(&self) -> Result<Authorities, IdentityError> {
        let path = self.path.join(AUTHORITIES);
        let Some(text) = read_if_present(&path)? else { return Ok(Authorities::clone(&self.first)) };
        serde_json::from_str(&text).map_err(|error| IdentityError::Content { path, reason: error.to_string() })
    }

    /// Stores the rotation state. Only the leader should call this.
    pub fn keep(&self, authorities: &Authorities) -> Result<(), IdentityError> {
        let text = serde_json::to_string(authorities).map_err(|error| IdentityError::Issue(error.to_string()))?;
        replace_private(&self.path.join(AUTHORITIES), &text)
    }

    /// Reads the operator's trigger value for a CA rotation, if there is one.
    pub fn rotation(&self) -> Result<Option<String>, IdentityError> {
        Ok(read_if_present(&self.path.join(ROTATE))?.map(|word| word.trim().to_owned()))
    }

    /// The folder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The mesh ID: 16 hexadecimal digits.
    pub fn mesh_id(&self) -> &str {
        self.ca.mesh_id()
    }

    /// The mesh's trust store.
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

    /// The folder of a node's listener keys.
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
