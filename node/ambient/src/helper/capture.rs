//! The rules and listeners of one network namespace.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::table::EgressMode;
use tracing::{debug, warn};

use super::namespace::Namespace;
use crate::network::{
    self, Attachment, EgressSettings, Exclusion, KernelFeatures, Listeners, Outbound, PORT, PacketQueue, PodRules,
    Settings,
};
use crate::protocol::{DesiredPod, State};

/// How long the rules of a pod that leaves the mesh stay, so that its last responses reach the peer, and the peer's
/// resets reach it.
const LINGER: Duration = Duration::from_millis(500);

/// The conditions under which all namespaces are brought up to date.
#[derive(Clone, Copy)]
pub(super) struct Round<'r> {
    pub state: &'r State,
    /// Whether a peer accepts connections.
    pub alive: bool,
    /// Whether it is time to renew, check and retry.
    pub periodic: bool,
}

#[derive(Default, PartialEq, Eq)]
enum Installed {
    /// An earlier helper may have left rules.
    #[default]
    Unknown,
    Nothing,
    Rules(Box<Settings>),
    /// The pod has left the mesh in this pass. The peer learns that from the report at its end.
    Released,
    /// The pod has left the mesh, and its rules go at this time.
    Until(Instant),
}

pub(super) struct Capture {
    pub namespace: Arc<Namespace>,
    pub listeners: Option<Arc<Listeners>>,
    /// It is replaced with the listeners.
    pub queue: Option<Arc<PacketQueue>>,
    /// Counts the sets of listeners.
    pub listeners_version: u64,
    /// Why the last attempt to enroll failed.
    pub problem: Option<String>,
    /// Whether that is because the mesh cannot carry the pod.
    pub is_refused: bool,
    /// Fallbacks that the manager has not yet collected.
    pub fallbacks: u64,
    installed: Installed,
    /// The rules that failed, which are tried again only periodically.
    attempted: Option<Settings>,
    /// The queue's NFLOG group, or why there is no queue.
    group: Result<u16, String>,
    features: Option<KernelFeatures>,
    /// The pod's addresses in the pod network, once they are published.
    published: Vec<IpAddr>,
    excluded: Vec<Exclusion>,
    egress: Option<EgressMode>,
    /// Whether the pod has addresses besides those in the pod network.
    has_other_addresses: bool,
    /// Whether the listeners cover IPv4 and IPv6.
    families: (bool, bool),
    alive: bool,
    rule_count: usize,
    /// The last reading of the kernel's count of fallbacks.
    counted: u64,
    outbound: Outbound,
}

impl Capture {
    pub(super) fn new(namespace: Arc<Namespace>) -> Capture {
        Capture {
            namespace,
            listeners: None,
            listeners_version: 0,
            problem: None,
            is_refused: false,
            fallbacks: 0,
            installed: Installed::Unknown,
            attempted: None,
            queue: None,
            group: Err(String::new()),
            features: None,
            published: Vec::new(),
            excluded: Vec::new(),
            egress: None,
            has_other_addresses: false,
            families: (false, false),
            alive: false,
            rule_count: 0,
            counted: 0,
            outbound: Outbound::default(),
        }
    }

    /// Notes what the peer's state says about the pod. It stays if the state stops mentioning the pod.
    pub(super) fn describe(&mut self, pod: &DesiredPod) {
        self.published.clone_from(&pod.addresses);
        self.excluded.clone_from(&pod.excluded);
        self.egress = pod.egress;
    }

    /// Sets up or maintains capture for a pod with these addresses. A failure is left in `problem`.
    pub(super) fn enroll(&mut self, rules: &PodRules, addresses: &[IpAddr], round: Round<'_>) {
        let wanted = self.settings(rules, addresses, round.state);
        self.has_other_addresses = addresses.iter().any(|it| !wanted.attachment.addresses.contains(it));
        if self.attempted.as_ref() == Some(&wanted) && !round.periodic {
            return;
        }
        let namespace = Arc::clone(&self.namespace);
        let done = namespace.enter(|| {
            let mut settings = wanted.clone();
            let listening = self
                .listen(addresses)
                .and_then(|()| self.listeners.iter().try_for_each(|it| it.report_ip_fields(round.state.holds_packets)));
            let prepared = listening.and(self.attach(&mut settings.attachment, round));
            settings.queue = self.group.as_ref().ok().copied().filter(|_| round.state.holds_packets);
            // A permissive pod that is not prepared uses the plain network. A strict pod must not.
            let installed = self.install(&settings, round.alive && prepared.is_ok(), round.periodic);
            prepared.and(installed.map_err(|error| io::Error::other(format!("cannot write the pod's rules: {error}"))))
        });
        self.is_refused = done.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unsupported);
        self.problem = done.err().map(|error| error.to_string());
        self.attempted = self.problem.is_some().then_some(wanted);
    }

    /// The settings that can be known without entering the pod.
    fn settings(&self, rules: &PodRules, addresses: &[IpAddr], state: &State) -> Settings {
        let mut addresses = if self.published.is_empty() { addresses } else { &self.published }.to_vec();
        addresses.sort_unstable();
        let mut node = state.node.clone();
        if rules.strict && !rules.probe_ports.is_empty() {
            node.node_addresses.extend(addresses.iter().filter_map(|address| source_towards(*address).ok()));
            node.node_addresses.sort_unstable();
            node.node_addresses.dedup();
        }
        let excluded = state.excluded.iter().chain(&self.excluded).cloned().collect();
        let attachment = Attachment { addresses, ..Attachment::default() };
        let egress = self.egress.map(|mode| EgressSettings { mode, servers: state.servers.clone() });
        Settings { pod: rules.clone(), node, excluded, attachment, egress, queue: None }
    }

    /// Completes an attachment that has only its addresses. The pod is looked at again periodically.
    fn attach(&self, attachment: &mut Attachment, round: Round<'_>) -> io::Result<()> {
        let is_current = !round.periodic && self.problem.is_none();
        *attachment = match &self.installed {
            Installed::Rules(has) if is_current && has.attachment.addresses == attachment.addresses => {
                has.attachment.clone()
            }
            _ => {
                check_routes(&attachment.addresses, &round.state.remote_pods)?;
                network::attach(&attachment.addresses)?
            }
        };
        Ok(())
    }

    /// How the captured pod differs from one on the plain network, and why.
    pub(super) fn limitation(&self) -> Option<String> {
        let features = self.features.filter(|_| self.problem.is_none())?;
        let of_egress = if self.group.is_err() || !features.log {
            Some("the hosts of its EgressPolicies match nothing, and its guests are not checked")
        } else if self.has_other_addresses {
            Some("its EgressPolicies do not apply to what leaves by a second interface")
        } else {
            (self.egress.is_some() && !network::can_end_connections()).then_some(
                "its EgressPolicies do not end open TCP connections: the kernel lacks CONFIG_INET_DIAG_DESTROY",
            )
        };
        let of_egress = self.egress.and(of_egress).map(str::to_owned);
        features.limitation(&self.group).into_iter().chain(of_egress).reduce(|first, next| format!("{first}; {next}"))
    }

    fn open_queue(&mut self, addresses: &[IpAddr]) -> io::Result<u16> {
        self.queue = None;
        let queue = PacketQueue::open(addresses)?;
        let group = queue.bind()?;
        self.queue = Some(Arc::new(queue));
        Ok(group)
    }

    fn listen(&mut self, addresses: &[IpAddr]) -> io::Result<()> {
        let families = (addresses.iter().any(IpAddr::is_ipv4), addresses.iter().any(IpAddr::is_ipv6));
        if self.listeners.is_some() && (self.families.0 || !families.0) && (self.families.1 || !families.1) {
            return Ok(());
        }
        let listeners = network::listen(addresses).map_err(|error| {
            io::Error::other(match error.kind() {
                ErrorKind::AddrInUse => format!(
                    "a program in the pod uses port {PORT}, which capture needs; move it to another port, or label the \
                     pod meshgate.dev/mesh=off"
                ),
                _ => error.to_string(),
            })
        })?;
        (self.listeners, self.families) = (Some(Arc::new(listeners)), families);
        self.group = self.open_queue(addresses).map_err(|error| error.to_string());
        self.listeners_version += 1;
        Ok(())
    }

    fn install(&mut self, settings: &Settings, alive: bool, periodic: bool) -> io::Result<()> {
        if matches!(&self.installed, Installed::Rules(has) if **has == *settings) {
            if !periodic && alive == self.alive {
                return Ok(());
            }
            match self.maintain(settings, alive) {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => warn!("restoring the rules in {}: {error}", self.namespace.path.display()),
            }
        }
        self.count();
        if self.installed == Installed::Nothing {
            // A failure can leave the route behind.
            self.installed = Installed::Unknown;
        }
        self.features = Some(network::install(settings, alive, &mut self.outbound)?);
        debug!(strict = settings.pod.strict, alive, "wrote the rules in {}", self.namespace.path.display());
        self.installed = Installed::Rules(Box::new(settings.clone()));
        self.alive = alive;
        self.counted = 0;
        self.rule_count = network::rule_count()?;
        Ok(())
    }

    /// Renews or expires the installed rules. Returns false if they should be written again instead.
    fn maintain(&mut self, settings: &Settings, alive: bool) -> io::Result<bool> {
        if network::rule_count()? != self.rule_count {
            return Err(io::Error::other("another program has changed them"));
        }
        network::add_routes(&settings.attachment.interfaces)?;
        if !settings.pod.strict {
            self.count();
            match (alive, self.alive) {
                // That resets the kernel's count, which the next helper would otherwise report again.
                (true, _) if self.counted > 0 => return Ok(false),
                (true, _) => network::renew()?,
                (false, true) => network::expire()?,
                (false, false) => {}
            }
        }
        self.alive = alive;
        Ok(true)
    }

    fn count(&mut self) {
        // There is no count without rules.
        let now = network::fallbacks().unwrap_or(0);
        self.fallbacks += now.saturating_sub(self.counted);
        self.counted = now;
    }

    /// Takes the pod out of the mesh. Returns when to call again, if the rules must stay a little longer.
    pub(super) fn release(&mut self, round: Round<'_>) -> Option<Instant> {
        let namespace = Arc::clone(&self.namespace);
        match self.installed {
            Installed::Nothing => {}
            Installed::Until(at) if Instant::now() < at => return Some(at),
            Installed::Rules(ref has) => {
                let settings = Settings { pod: PodRules::default(), egress: None, ..Settings::clone(has) };
                // New connections go plain at once. If this fails, they do once the rules are removed.
                let _ = namespace.enter(|| self.install(&settings, false, false));
                self.installed = Installed::Released;
                return Some(Instant::now());
            }
            Installed::Released => {
                let at = Instant::now() + LINGER;
                self.installed = Installed::Until(at);
                return Some(at);
            }
            Installed::Unknown if self.problem.is_some() && self.attempted.is_none() && !round.periodic => return None,
            Installed::Unknown | Installed::Until(_) => {
                let problem = namespace.enter(network::remove).err().map(|error| error.to_string());
                if let Some(problem) = problem.as_ref().filter(|problem| self.problem.as_ref() != Some(*problem)) {
                    warn!("cannot remove the rules in {}: {problem}", namespace.path.display());
                }
                self.installed = if problem.is_none() { Installed::Nothing } else { Installed::Unknown };
                (self.problem, self.counted) = (problem, 0);
            }
        }
        self.listeners = None;
        self.queue = None;
        self.attempted = None;
        None
    }
}

/// Fails if a pod with these addresses reaches other pods from another. Call it in the pod's namespace.
fn check_routes(addresses: &[IpAddr], others: &[IpAddr]) -> io::Result<()> {
    for other in others.iter().filter(|other| addresses.iter().any(|own| own.is_ipv4() == other.is_ipv4())) {
        if let Some(source) = source_towards(*other).ok().filter(|source| !addresses.contains(source)) {
            let message = format!(
                "the pod reaches other pods from {source}, so traffic would go past the mesh; route the pod network \
                 through the interface with the pod's own address, or label the pod meshgate.dev/mesh=off"
            );
            return Err(io::Error::new(ErrorKind::Unsupported, message));
        }
    }
    Ok(())
}

/// The address from which this namespace reaches a pod. On the node, the kubelet's probes come from it, and it is often
/// that of a bridge. No packet is sent.
pub(super) fn source_towards(pod: IpAddr) -> io::Result<IpAddr> {
    let any: IpAddr = if pod.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((pod, PORT))?;
    Ok(socket.local_addr()?.ip())
}
