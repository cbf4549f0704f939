//! `meshgate echo`: one of the demo's echo backends, as a pod of the sample application on a cluster.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::Signals;
use crate::echo::Pod;
use crate::provider::Provider;

/// Flags of `meshgate echo`.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Address to listen on.
    #[arg(long, env = "POD_IP", value_name = "IP", default_value = "0.0.0.0")]
    address: IpAddr,
    /// Port for HTTP/1.1, HTTP/2, gRPC and UDP.
    #[arg(long, default_value_t = 9080)]
    port: u16,
    /// The pod's name in responses.
    #[arg(long, env = "HOSTNAME", value_name = "NAME", default_value = "echo")]
    pod: String,
    /// The node's name in responses.
    #[arg(long, env = "NODE_NAME", value_name = "NAME", default_value = "")]
    node: String,
    /// The Service's name in responses.
    #[arg(long, value_name = "NAMESPACE/NAME", default_value = "")]
    service: String,
    /// Serve TLS, with the files tls.crt and tls.key of this directory.
    #[arg(long, value_name = "DIR")]
    tls: Option<PathBuf>,
    /// Be an OpenID Connect provider with this issuer instead. It signs everyone in, without a password.
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
}

/// Serves until a signal stops the process.
///
/// # Errors
/// The certificate cannot be read, or the address cannot be bound.
pub fn run(options: Options) -> anyhow::Result<()> {
    let address = SocketAddr::new(options.address, options.port);
    let pod = Pod {
        name: options.pod,
        node: options.node,
        service: options.service,
        only_client: None,
        provider: options.issuer.map(Provider::new).transpose()?,
        tls: options.tls.as_deref().map(acceptor).transpose()?,
    };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start a runtime")?;
    runtime.block_on(serve(pod, address))
}

async fn serve(pod: Pod, address: SocketAddr) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let mut tasks = JoinSet::new();
    pod.start(address, &Arc::default(), &mut tasks).await?;
    signals.next().await;
    Ok(())
}

fn acceptor(folder: &Path) -> anyhow::Result<TlsAcceptor> {
    let chain = CertificateDer::pem_file_iter(folder.join("tls.crt"))
        .and_then(|certificates| certificates.collect::<Result<Vec<_>, _>>())
        .with_context(|| format!("cannot read tls.crt in {}", folder.display()))?;
    let key = PrivateKeyDer::from_pem_file(folder.join("tls.key"))
        .with_context(|| format!("cannot read tls.key in {}", folder.display()))?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .with_context(|| format!("cannot use the certificate in {}", folder.display()))?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}
