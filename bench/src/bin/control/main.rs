//! A bare reverse proxy on hyper, with one connection pool per thread and no routing, metrics, limits or timeouts. As
//! the experiment's control, it shows what the machine and hyper alone cost. It also compares two ways of accepting
//! connections.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;

use anyhow::Context;
use clap::{Parser, ValueEnum};
use http::{HeaderValue, Request, Response, StatusCode, Uri, Version, header};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::SendRequest;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{LocalSet, spawn_local};
use tokio_rustls::TlsAcceptor;

/// A bare reverse proxy, used as a reference in benchmarks.
#[derive(Debug, Parser)]
struct Options {
    /// Address to listen on.
    #[arg(long)]
    listen: SocketAddr,
    /// Address of the backend.
    #[arg(long)]
    backend: SocketAddr,
    /// Serve TLS with the certificate and key in this PEM file.
    #[arg(long)]
    tls: Option<PathBuf>,
    /// Number of worker threads.
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// How connections are distributed to the workers.
    #[arg(long, value_enum, default_value_t = Accept::Each)]
    accept: Accept,
}

/// How connections are distributed to the worker threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Accept {
    /// Each worker has its own socket, and the kernel chooses (`SO_REUSEPORT`).
    Each,
    /// A dedicated thread accepts, and hands each connection to the worker with the fewest.
    One,
}

fn main() -> anyhow::Result<()> {
    let options = Arc::new(Options::parse());
    let workers: Vec<Worker> = (0..options.threads).map(|_| Worker::start(&options)).collect::<Result<_, _>>()?;
    if options.accept == Accept::One {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        // Creating a tokio socket needs a runtime, even if it is converted to a std socket at once.
        let listener = runtime.block_on(async { listen(options.listen) })?;
        accept_for(&workers, listener)?;
    }
    workers.into_iter().try_for_each(|worker| worker.thread.join().map_err(|_| anyhow::anyhow!("a thread panicked"))?)
}

/// A worker thread.
struct Worker {
    queue: mpsc::Sender<std::net::TcpStream>,
    open: Arc<AtomicUsize>,
    thread: JoinHandle<anyhow::Result<()>>,
}

impl Worker {
    fn start(options: &Arc<Options>) -> anyhow::Result<Worker> {
        let (queue, given) = mpsc::channel(1024);
        let (options, open) = (Arc::clone(options), Arc::<AtomicUsize>::default());
        let counted = Arc::clone(&open);
        let thread = std::thread::Builder::new().spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            LocalSet::new().block_on(&runtime, run(&options, given, counted))
        })?;
        Ok(Worker { queue, open, thread })
    }
}

/// Accepts connections for all workers, with blocking calls.
fn accept_for(workers: &[Worker], listener: std::net::TcpListener) -> anyhow::Result<()> {
    listener.set_nonblocking(false)?;
    loop {
        let (stream, _) = listener.accept()?;
        stream.set_nonblocking(true)?;
        let worker = workers.iter().min_by_key(|worker| worker.open.load(Ordering::Relaxed)).context("no thread")?;
        worker.queue.blocking_send(stream).context("a thread has ended")?;
    }
}

/// Binds a socket with `SO_REUSEPORT`.
fn listen(address: SocketAddr) -> anyhow::Result<std::net::TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(true)?;
    socket.bind(address).context("cannot listen")?;
    Ok(socket.listen(1024)?.into_std()?)
}

async fn run(
    options: &Options,
    mut given: mpsc::Receiver<std::net::TcpStream>,
    open: Arc<AtomicUsize>,
) -> anyhow::Result<()> {
    let acceptor = options.tls.as_ref().map(acceptor).transpose()?;
    let pool = Rc::new(Pool { backend: options.backend, idle: RefCell::default() });
    let own = match options.accept {
        Accept::Each => Some(TcpListener::from_std(listen(options.listen)?)?),
        Accept::One => None,
    };
    loop {
        let stream = match &own {
            Some(listener) => listener.accept().await?.0,
            None => TcpStream::from_std(given.recv().await.context("the acceptor thread has stopped")?)?,
        };
        stream.set_nodelay(true)?;
        open.fetch_add(1, Ordering::Relaxed);
        let (acceptor, pool, open) = (acceptor.clone(), Rc::clone(&pool), Arc::clone(&open));
        spawn_local(async move {
            serve_client(stream, acceptor, pool).await;
            open.fetch_sub(1, Ordering::Relaxed);
        });
    }
}

async fn serve_client(stream: TcpStream, acceptor: Option<TlsAcceptor>, pool: Rc<Pool>) {
    let Some(acceptor) = acceptor else { return serve(stream, false, pool).await };
    // A failed handshake just drops the connection.
    let Ok(stream) = acceptor.accept(stream).await else { return };
    let is_h2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    serve(stream, is_h2, pool).await;
}

fn acceptor(pem: &PathBuf) -> anyhow::Result<TlsAcceptor> {
    let certificates = CertificateDer::pem_file_iter(pem)?.collect::<Result<Vec<_>, _>>()?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder =
        rustls::ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&rustls::version::TLS13])?;
    let mut config =
        builder.with_no_client_auth().with_single_cert(certificates, PrivateKeyDer::from_pem_file(pem)?)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    config.send_tls13_tickets = 0;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Runs tasks of a connection on its thread.
#[derive(Clone, Copy, Debug)]
struct OnThisThread;

impl<F: Future<Output: 'static> + 'static> hyper::rt::Executor<F> for OnThisThread {
    fn execute(&self, task: F) {
        spawn_local(task);
    }
}

async fn serve<S: AsyncRead + AsyncWrite + Unpin + 'static>(stream: S, is_h2: bool, pool: Rc<Pool>) {
    let service = service_fn(move |request| answer(Rc::clone(&pool), request));
    let stream = TokioIo::new(stream);
    // Clients may disconnect at any time.
    let _ = if is_h2 {
        hyper::server::conn::http2::Builder::new(OnThisThread).serve_connection(stream, service).await
    } else {
        hyper::server::conn::http1::Builder::new().serve_connection(stream, service).await
    };
}

/// Connections to the backend.
struct Pool {
    backend: SocketAddr,
    idle: RefCell<VecDeque<SendRequest<Incoming>>>,
}

impl Pool {
    fn take(&self) -> Option<SendRequest<Incoming>> {
        let mut idle = self.idle.borrow_mut();
        for _ in 0..idle.len() {
            let sender = idle.pop_front()?;
            if sender.is_ready() {
                return Some(sender);
            }
            if !sender.is_closed() {
                idle.push_back(sender);
            }
        }
        None
    }

    async fn connect(&self) -> anyhow::Result<SendRequest<Incoming>> {
        let stream = TcpStream::connect(self.backend).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        spawn_local(connection);
        Ok(sender)
    }

    async fn send(&self, request: Request<Incoming>) -> anyhow::Result<Response<Incoming>> {
        let mut sender = match self.take() {
            Some(sender) => sender,
            None => self.connect().await?,
        };
        let response = sender.send_request(request).await?;
        // The connection is busy until the body has been read; `take` checks for that.
        self.idle.borrow_mut().push_back(sender);
        Ok(response)
    }
}

async fn answer(
    pool: Rc<Pool>,
    mut request: Request<Incoming>,
) -> Result<Response<BoxBody<Bytes, hyper::Error>>, Infallible> {
    if request.version() == Version::HTTP_2 {
        let host = request.uri().authority().and_then(|authority| HeaderValue::from_str(authority.as_str()).ok());
        host.map(|host| request.headers_mut().insert(header::HOST, host));
        let path = request.uri().path_and_query().cloned();
        *request.uri_mut() = path.map_or_else(|| Uri::from_static("/"), Uri::from);
        *request.version_mut() = Version::HTTP_11;
    }
    request.headers_mut().remove(header::CONNECTION);
    Ok(pool.send(request).await.map(|response| response.map(BodyExt::boxed)).unwrap_or_else(|_| {
        let mut bad = Response::new(Empty::new().map_err(|never| match never {}).boxed());
        *bad.status_mut() = StatusCode::BAD_GATEWAY;
        bad
    }))
}
