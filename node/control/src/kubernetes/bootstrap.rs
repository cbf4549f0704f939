//! The objects that bootstrap a mesh on Kubernetes.
//!
//! The first reconciler creates the CA in a Secret that only reconcilers can read. A ConfigMap, which gateways mount,
//! holds the public part: mesh ID, root certificates and addresses.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::{Context, bail, ensure};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use meshgate_config::Kubernetes;
use meshgate_identity::{Authorities, CaFiles, MeshCa, NodeName, TrustFile, addresses};

use super::client;
use super::tokens::{self, TokenError};

/// The Secret with the CA.
pub const CA_SECRET: &str = "meshgate-ca";
/// The Secret with the mesh's CAs. It exists after the first rotation, or with an outside issuer.
pub const AUTHORITIES_SECRET: &str = "meshgate-ca-rotation";
/// The annotation on [`CA_SECRET`] that requests a CA rotation when it is set to a new value.
pub const ROTATE: &str = "meshgate.dev/rotate";
/// The ConfigMap with mesh id, roots, and addresses.
pub const TRUST_CONFIG_MAP: &str = "meshgate-trust";
/// The Service through which nodes join.
pub const JOIN_SERVICE: &str = "meshgate-reconciler";

const AUTHORITIES: &str = "authorities.json";
const KEY: &str = "ca.key";
const CERTIFICATE: &str = "ca.crt";

/// The `resourceVersion` of [`AUTHORITIES_SECRET`] when it was read; `None` if it did not exist.
#[derive(Clone, Debug, Default)]
pub struct AuthoritiesVersion(Option<String>);

/// A client for the bootstrap objects. Cheap to clone.
#[derive(Clone)]
pub struct Bootstrap {
    pub(super) client: Client,
    pub(super) namespace: String,
    pub(super) issuer_secret: Option<String>,
}

impl Bootstrap {
    /// Creates the client without sending a request.
    ///
    /// # Errors
    /// The kubeconfig or the in-cluster configuration is unusable.
    pub async fn connect(kubernetes: &Kubernetes) -> anyhow::Result<Self> {
        let client = client::requests(kubernetes).await?;
        Ok(Bootstrap { client, namespace: kubernetes.namespace.clone(), issuer_secret: None })
    }

    /// Reads the mesh's CA, or creates it if there is none. If several reconcilers race, one wins.
    ///
    /// # Errors
    /// The request fails, or a Secret's content is invalid.
    pub async fn mesh_ca(&self) -> anyhow::Result<MeshCa> {
        mesh_ca(self).await
    }

    /// Reads the stored CAs, the value of the [`ROTATE`] annotation, and the version to pass to [`Bootstrap::keep`].
    ///
    /// # Errors
    /// The request fails, or the cluster now belongs to another mesh.
    pub async fn authorities(
        &self,
        mesh_id: &str,
    ) -> anyhow::Result<(Authorities, Option<String>, AuthoritiesVersion)> {
        let api: Api<Secret> = Api::namespaced(self.client.clone(), &self.namespace);
        let secret = api.get(CA_SECRET).await.with_context(|| format!("Secret {}/{CA_SECRET}", self.namespace))?;
        let files = read_secret(&secret)?;
        ensure!(files.mesh_id == mesh_id, "the cluster now belongs to mesh {}", files.mesh_id);
        let word = secret.annotations().get(ROTATE).cloned();
        let (authorities, at) = current(self, &api, &files).await?;
        Ok((authorities, word, at))
    }

    /// Stores the CAs, unless they were modified after they were read.
    ///
    /// # Errors
    /// The request fails, or another writer came first.
    pub async fn keep(&self, authorities: &Authorities, at: AuthoritiesVersion) -> anyhow::Result<()> {
        let api: Api<Secret> = Api::namespaced(self.client.clone(), &self.namespace);
        let mut secret = named(AUTHORITIES_SECRET, &self.namespace);
        secret.data = Some([(AUTHORITIES.to_owned(), ByteString(serde_json::to_vec(authorities)?))].into());
        secret.metadata.resource_version = at.0;
        let kept = match secret.metadata.resource_version {
            Some(_) => api.replace(AUTHORITIES_SECRET, &PostParams::default(), &secret).await,
            None => api.create(&PostParams::default(), &secret).await,
        };
        kept.map(drop).with_context(|| format!("Secret {}/{AUTHORITIES_SECRET}", self.namespace))
    }

    /// Reads an annotation of [`CA_SECRET`].
    pub(crate) async fn ca_annotation(&self, name: &str) -> anyhow::Result<Option<String>> {
        let api: Api<Secret> = Api::namespaced(self.client.clone(), &self.namespace);
        Ok(api.get(CA_SECRET).await?.annotations().get(name).cloned())
    }

    /// Reads the trust ConfigMap; `None` if it does not exist.
    ///
    /// # Errors
    /// The request fails.
    pub async fn trust(&self) -> anyhow::Result<Option<TrustFile>> {
        trust(&self.client, &self.namespace).await
    }

    /// Writes the trust ConfigMap if its content differs. Returns whether it did.
    ///
    /// # Errors
    /// The request fails. A retry is safe.
    pub async fn publish_trust(&self, trust: &TrustFile) -> anyhow::Result<bool> {
        publish_trust(&self.client, &self.namespace, trust).await
    }

    /// The join address of the reconcilers' Service, if there is one.
    ///
    /// # Errors
    /// The request fails.
    pub async fn join_service(&self) -> anyhow::Result<Option<SocketAddr>> {
        let api: Api<Service> = Api::namespaced(self.client.clone(), &self.namespace);
        let at = || format!("Service {}/{JOIN_SERVICE}", self.namespace);
        let Some(spec) = api.get_opt(JOIN_SERVICE).await.with_context(at)?.and_then(|service| service.spec) else {
            return Ok(None);
        };
        let address = spec.cluster_ip.as_deref().and_then(|ip| ip.parse().ok());
        let mut ports = spec.ports.unwrap_or_default().into_iter();
        let port = ports.find(|port| port.name.as_deref() == Some("join"));
        let port = port.and_then(|port| u16::try_from(port.port).ok());
        Ok(address.zip(port).map(|(ip, port)| SocketAddr::new(ip, port)))
    }

    /// The node that a gateway's token names.
    ///
    /// # Errors
    /// The token is not a gateway's, or the request fails.
    pub async fn node_of(&self, token: &str) -> Result<NodeName, TokenError> {
        tokens::node_of(&self.client, &self.namespace, token).await
    }
}

async fn mesh_ca(bootstrap: &Bootstrap) -> anyhow::Result<MeshCa> {
    let Bootstrap { client, namespace, .. } = bootstrap;
    let api: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let at = || format!("Secret {namespace}/{CA_SECRET}");
    let secret = match api.get_opt(CA_SECRET).await.with_context(at)? {
        Some(secret) => secret,
        None => match api.create(&PostParams::default(), &new_secret(namespace)?).await {
            Ok(secret) => {
                tracing::info!("created {} with the CA of a new mesh", at());
                secret
            }
            // Another reconciler created it first.
            Err(kube::Error::Api(status)) if status.code == 409 => api.get(CA_SECRET).await.with_context(at)?,
            Err(error) => return Err(error).with_context(at),
        },
    };
    let files = read_secret(&secret).with_context(at)?;
    let ca = MeshCa::open(&files, &files.certificate, &at())?;
    ca.follow(&current(bootstrap, &api, &files).await?.0)?;
    Ok(ca)
}

/// The current CAs. With an outside issuer, the self-signed first CA is among them only if the mesh already uses it.
async fn current(
    bootstrap: &Bootstrap,
    api: &Api<Secret>,
    files: &CaFiles,
) -> anyhow::Result<(Authorities, AuthoritiesVersion)> {
    let (stored, at) = rotated(api, files).await?;
    let uses_first = |trust: TrustFile| trust.roots.starts_with(&files.certificate);
    if bootstrap.issuer_secret.is_none()
        || stored != Authorities::first(files)
        || bootstrap.trust().await?.is_some_and(uses_first)
    {
        return Ok((stored, at));
    }
    let issuer = bootstrap.issuer(&files.mesh_id).await??;
    bootstrap.keep(&Authorities::of_issuer(files, &issuer), at).await?;
    rotated(api, files).await
}

/// The stored CAs of a mesh whose first CA is `files`.
async fn rotated(api: &Api<Secret>, files: &CaFiles) -> anyhow::Result<(Authorities, AuthoritiesVersion)> {
    let at = || format!("Secret {AUTHORITIES_SECRET}");
    let Some(secret) = api.get_opt(AUTHORITIES_SECRET).await.with_context(at)? else {
        return Ok((Authorities::first(files), AuthoritiesVersion::default()));
    };
    let text = secret.data.as_ref().and_then(|data| data.get(AUTHORITIES));
    let text = text.with_context(|| format!("{} has no {AUTHORITIES}", at()))?;
    let kept: Authorities = serde_json::from_slice(&text.0).with_context(at)?;
    // CAs left by an earlier installation are ignored, and later overwritten.
    let kept = if kept.mesh_id() == files.mesh_id { kept } else { Authorities::first(files) };
    Ok((kept, AuthoritiesVersion(secret.resource_version())))
}

/// An empty Secret with meshgate's label.
fn named(name: &str, namespace: &str) -> Secret {
    let mut secret = Secret::default();
    secret.metadata.name = Some(name.to_owned());
    secret.metadata.namespace = Some(namespace.to_owned());
    secret.metadata.labels = Some([("app.kubernetes.io/managed-by".to_owned(), "meshgate".to_owned())].into());
    secret
}

fn new_secret(namespace: &str) -> anyhow::Result<Secret> {
    let files = CaFiles::generate()?;
    let text = |text: String| ByteString(text.into_bytes());
    let mut secret = named(CA_SECRET, namespace);
    secret.data = Some(BTreeMap::from([
        (TrustFile::MESH_ID.to_owned(), text(files.mesh_id)),
        (KEY.to_owned(), text(files.key)),
        (CERTIFICATE.to_owned(), text(files.certificate)),
    ]));
    // The mesh's first CA must never be edited in place.
    secret.immutable = Some(true);
    Ok(secret)
}

fn read_secret(secret: &Secret) -> anyhow::Result<CaFiles> {
    let text = |name: &str| {
        let found = secret.data.as_ref().and_then(|data| data.get(name));
        let found = found.with_context(|| format!("has no {name}; delete it to start a new mesh"))?;
        String::from_utf8(found.0.clone()).with_context(|| format!("{name} is not text"))
    };
    Ok(CaFiles { mesh_id: text(TrustFile::MESH_ID)?, key: text(KEY)?, certificate: text(CERTIFICATE)? })
}

async fn trust(client: &Client, namespace: &str) -> anyhow::Result<Option<TrustFile>> {
    let api: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
    let at = || format!("ConfigMap {namespace}/{TRUST_CONFIG_MAP}");
    let Some(map) = api.get_opt(TRUST_CONFIG_MAP).await.with_context(at)? else { return Ok(None) };
    let text = |name: &str| map.data.as_ref().and_then(|data| data.get(name)).cloned().unwrap_or_default();
    Ok(Some(TrustFile {
        mesh_id: text(TrustFile::MESH_ID),
        roots: text(TrustFile::ROOTS),
        join: addresses(&text(TrustFile::JOIN)),
        seeds: addresses(&text(TrustFile::SEEDS)),
    }))
}

async fn publish_trust(client: &Client, namespace: &str, trust: &TrustFile) -> anyhow::Result<bool> {
    let api: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
    let at = || format!("ConfigMap {namespace}/{TRUST_CONFIG_MAP}");
    let lines = |addresses: &[SocketAddr]| {
        let lines: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        lines.join("\n")
    };
    let data = BTreeMap::from([
        (TrustFile::MESH_ID.to_owned(), trust.mesh_id.clone()),
        (TrustFile::ROOTS.to_owned(), trust.roots.clone()),
        (TrustFile::JOIN.to_owned(), lines(&trust.join)),
        (TrustFile::SEEDS.to_owned(), lines(&trust.seeds)),
    ]);
    match api.get_opt(TRUST_CONFIG_MAP).await.with_context(at)? {
        Some(map) if map.data.as_ref() == Some(&data) => Ok(false),
        Some(map) => {
            let version = map.resource_version();
            // Fail on a concurrent write, whose content may be newer than ours.
            let patch = serde_json::json!({"metadata": {"resourceVersion": version}, "data": data});
            let patched = api.patch(TRUST_CONFIG_MAP, &PatchParams::default(), &Patch::Merge(&patch)).await;
            patched.with_context(at)?;
            Ok(true)
        }
        None => {
            let mut map = ConfigMap { data: Some(data), ..ConfigMap::default() };
            map.metadata.name = Some(TRUST_CONFIG_MAP.to_owned());
            match api.create(&PostParams::default(), &map).await {
                Ok(_) => Ok(true),
                Err(kube::Error::Api(status)) if status.code == 409 => {
                    bail!("{} was just created by another reconciler", at())
                }
                Err(error) => Err(error).with_context(at),
            }
        }
    }
}
