//! The rules and listeners of one network namespace.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::{debug, warn};

use super::namespace::Namespace;
use crate::network::{self, Listeners, NodeRules, PORT, PodRules};

/// How long the rules of a pod that leaves the mesh stay, so that the peer's resets reach it.
const LINGER: Duration = Duration::from_millis(100);

/// The conditions under which all namespaces are brought up to date.
#[derive(Clone, Copy)]
pub(super) struct Round<'r> {
    pub node: &'r NodeRules,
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
    Rules(PodRules, NodeRules),
    /// The pod has left the mesh, and its rules go at this time.
    Until(Instant),
}

pub(super) struct Capture {
    pub namespace: Arc<Namespace>,
    pub listeners: Option<Arc<Listeners>>,
    /// Counts the sets of listeners.
    pub listeners_version: u64,
    /// Why the last attempt to enroll failed.
    pub problem: Option<String>,
    /// Fallbacks that the manager has not yet collected.
    pub fallbacks: u64,
    installed: Installed,
    /// The rules that failed, which are tried again only periodically.
    attempted: Option<(PodRules, NodeRules)>,
    /// Whether the listeners cover IPv4 and IPv6.
    families: (bool, bool),
    alive: bool,
    rule_count: usize,
    /// The last reading of the kernel's count of fallbacks.
    counted: u64,
}

impl Capture {
    pub(super) fn new(namespace: Arc<Namespace>) -> Capture {
        Capture {
            namespace,
            listeners: None,
            listeners_version: 0,
            problem: None,
            fallbacks: 0,
            installed: Installed::Unknown,
            attempted: None,
            families: (false, false),
            alive: false,
            rule_count: 0,
            counted: 0,
        }
    }

    /// Sets up or maintains capture for a pod with these addresses. A failure is left in `problem`.
    pub(super) fn enroll(&mut self, rules: &PodRules, addresses: &[IpAddr], round: Round<'_>) {
        let mut node = round.node.clone();
        if rules.strict && !rules.probe_ports.is_empty() {
            node.node_addresses.extend(addresses.iter().filter_map(|address| source_towards(*address).ok()));
            node.node_addresses.sort_unstable();
            node.node_addresses.dedup();
        }
        let wanted = (rules.clone(), node);
        if self.attempted.as_ref() == Some(&wanted) && !round.periodic {
            return;
        }
        let namespace = Arc::clone(&self.namespace);
        let done = namespace.enter(|| {
            let listening = self.listen(addresses);
            // Without listeners a permissive pod uses the plain network. A strict pod must not.
            let alive = round.alive && listening.is_ok();
            let installed = self.install(&wanted, alive, round.periodic);
            listening.and(installed.map_err(|error| io::Error::other(format!("cannot write the pod's rules: {error}"))))
        });
        self.problem = done.err().map(|error| error.to_string());
        self.attempted = self.problem.is_some().then_some(wanted);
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
        self.listeners_version += 1;
        Ok(())
    }

    fn install(&mut self, (rules, node): &(PodRules, NodeRules), alive: bool, periodic: bool) -> io::Result<()> {
        if matches!(&self.installed, Installed::Rules(has, in_node) if (has, in_node) == (rules, node)) {
            if !periodic && alive == self.alive {
                return Ok(());
            }
            match self.maintain(rules, alive) {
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
        network::apply(rules, node, alive)?;
        debug!(strict = rules.strict, alive, "wrote the rules in {}", self.namespace.path.display());
        (self.installed, self.alive, self.counted) = (Installed::Rules(rules.clone(), node.clone()), alive, 0);
        self.rule_count = network::rule_count()?;
        Ok(())
    }

    /// Renews or expires the installed rules. Returns false if they should be written again instead.
    fn maintain(&mut self, rules: &PodRules, alive: bool) -> io::Result<bool> {
        if network::rule_count()? != self.rule_count {
            return Err(io::Error::other("another program has changed them"));
        }
        network::restore_routes()?;
        if !rules.strict {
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
            Installed::Rules(..) => {
                // New connections go plain at once. If this fails, they do once the rules are removed.
                let _ = namespace.enter(|| self.install(&(PodRules::default(), round.node.clone()), false, false));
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
        (self.listeners, self.attempted) = (None, None);
        None
    }
}

/// The node's address as a pod sees it, which kubelet's probes come from. It is often that of a bridge. Call it in the
/// node's namespace. No packet is sent.
fn source_towards(pod: IpAddr) -> io::Result<IpAddr> {
    let any: IpAddr = if pod.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((pod, PORT))?;
    Ok(socket.local_addr()?.ip())
}
