//! `meshctl policy suggest`: watches who calls a namespace's pods, or what they call outside the cluster, and prints
//! policies that allow those calls.

mod egress;
mod manifests;

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use jiff::Timestamp;
use meshgate_proto::admin::{ObservedCall, WatchCallsRequest, WatchCallsResponse};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::connect::Mesh;
use crate::describe::client::references;
use crate::failure::{Failure, Outcome};
use crate::feed::{Feed, Update};
use crate::flags::{Format, parse_duration};
use crate::human;
use crate::interrupt::until_interrupted;
use crate::missing::{Missing, warnings};
use crate::output::MeshPod;
use crate::screen::{Screen, note, yaml};

/// The most distinct calls that are kept.
const MAX_CALLS: usize = 100_000;

/// Peers need this long to list the traffic that is already open.
const MIN_DURATION: Duration = Duration::from_secs(3);

/// How long after the duration the last reports may arrive.
const LAST_REPORTS: Duration = Duration::from_secs(15);

const APPLY_STARTER: &str = "Apply this one, which is in audit mode and denies nothing, and run the command again";

const ABOUT: &str = "\
The policies are in audit mode, and nothing is applied. They allow the calls that passed through
meshgate, including open connections, and deny all else. Ctrl-C prints what was seen so far.
The exit code is 1 if calls may be missing, or if no policy can describe one.

With --egress, they allow the new connections and flows that an EgressPolicy has let out of the
cluster. If the namespace has no such policy, the command prints one that denies nothing.

Examples:
  meshctl policy suggest -n shop --duration 1h > policies.yaml
  meshctl policy suggest -n shop --duration 1h --egress > egress.yaml";

/// The subcommand of `meshctl policy`.
#[derive(clap::Args)]
#[command(flatten_help = true, disable_help_subcommand = true, after_help = ABOUT)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Watch the traffic to a namespace's pods, and print AuthorizationPolicies that allow it
    #[command(after_help = ABOUT)]
    Suggest {
        /// The namespace of the pods
        #[arg(short = 'n', long)]
        namespace: String,
        /// How long to watch; at least 3s
        #[arg(long, default_value = "1m", value_parser = watch_duration)]
        duration: Duration,
        /// Watch what the pods reach outside the cluster instead, and print EgressPolicies
        #[arg(long)]
        egress: bool,
    },
}

fn watch_duration(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    if duration < MIN_DURATION { Err(format!("it must be at least {MIN_DURATION:?}")) } else { Ok(duration) }
}

/// Watches, and prints the policies. It is a finding if they may deny a call that was made meanwhile.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    screen.refuse_names("policy suggest")?;
    let Command::Suggest { namespace, duration, egress } = args.command;
    let mut request = WatchCallsRequest::default();
    request.namespace.clone_from(&namespace);
    request.egress = egress;
    let feed = Feed::new(mesh, request);
    if egress {
        suggest_egress(screen, feed, &namespace, duration).await
    } else {
        suggest_authorization(mesh, screen, feed, &namespace, duration).await
    }
}

async fn suggest_authorization(
    mesh: &Mesh,
    screen: &Screen,
    mut feed: Feed<'_, WatchCallsRequest>,
    namespace: &str,
    duration: Duration,
) -> Result<Outcome, Failure> {
    let first = match feed.try_next().await {
        Err(Failure::Usage(_)) if lacks_first_policy(mesh, namespace).await => {
            print(screen, &manifests::policies(namespace, &HashSet::new(), Timestamp::now()))?;
            note(&format!(
                "warning: no call was watched, because peers learn of the pods in {namespace} only once a policy \
                 exists. {APPLY_STARTER}"
            ));
            return Ok(Outcome::Finding);
        }
        first => first?,
    };
    let nodes = human::count(first.nodes as usize, "node");
    note(&format!("Watching calls to {namespace} on {nodes} for {}.", human::age(duration)));
    let mut observed = Observed::default();
    observed.watch(first, feed, duration).await?;
    if observed.calls.is_empty() {
        observed.warn(format!("warning: no call to a pod of {namespace} was seen, so the policy allows nothing"));
    }
    print(screen, &manifests::policies(namespace, &observed.calls, Timestamp::now()))?;
    if let Some(bypass) = bypass(mesh, namespace, duration).await {
        observed.warn(format!("warning: calls that bypass meshgate have no rule, and {bypass}"));
    }
    Ok(Outcome::finding_if(!observed.warnings.is_empty()))
}

async fn suggest_egress(
    screen: &Screen,
    mut feed: Feed<'_, WatchCallsRequest>,
    namespace: &str,
    duration: Duration,
) -> Result<Outcome, Failure> {
    let mut first = feed.try_next().await?;
    let Some(coverage) = &mut first.egress else {
        return Err(Failure::Usage("the peer is too old for --egress; upgrade it".to_owned()));
    };
    if !coverage.has_policy {
        print(screen, &egress::policies(namespace, &HashSet::new(), Timestamp::now()))?;
        coverage.unselected_pods.clear();
        egress::gaps(coverage).iter().for_each(|gap| note(gap));
        note(&format!(
            "warning: no call was watched, because peers see what leaves the cluster only for pods that an EgressPolicy \
             selects, and {namespace} has none. {APPLY_STARTER}"
        ));
        return Ok(Outcome::Finding);
    }
    let nodes = human::count(first.nodes as usize, "node");
    note(&format!("Watching calls from {namespace} out of the cluster on {nodes} for {}.", human::age(duration)));
    note("Connections that are already open are not seen; restart the pods now to include them.");
    let mut observed = Observed { is_egress: true, ..Observed::default() };
    observed.watch(first, feed, duration).await?;
    if observed.calls.is_empty() {
        observed.warn(format!("warning: no call from {namespace} left the cluster, so the policy allows nothing"));
    }
    print(screen, &egress::policies(namespace, &observed.calls, Timestamp::now()))?;
    Ok(Outcome::finding_if(!observed.warnings.is_empty()))
}

fn print(screen: &Screen, policies: &[Value]) -> Result<(), Failure> {
    if screen.format == Format::Json {
        screen.document(&json!({"apiVersion": "v1", "kind": "List", "items": policies}))?;
    } else {
        screen.write(&policies.iter().map(yaml).collect::<Result<Vec<_>, _>>()?.join("---\n"))?;
    }
    Ok(())
}

/// Whether the namespace has Services, and the mesh no AuthorizationPolicy. The leader reads pods only while a policy, a
/// mesh route or an enrollment needs them.
async fn lacks_first_policy(mesh: &Mesh, namespace: &str) -> bool {
    !namespace.is_empty()
        && references(mesh, "Service", namespace).await.is_ok_and(|services| !services.is_empty())
        && references(mesh, "AuthorizationPolicy", "").await.is_ok_and(|policies| policies.is_empty())
}

/// Why there may have been calls that no peer has seen.
async fn bypass(mesh: &Mesh, namespace: &str, duration: Duration) -> Option<String> {
    let pods = match crate::mesh::list(mesh, namespace, Some(duration)).await {
        Ok(listed) if listed.pods.is_empty() => return Some(format!("no pod of {namespace} is enrolled")),
        Ok(listed) => listed.pods,
        Err(failure) => return Some(format!("they could not be listed: {}", failure.summary())),
    };
    (!pods.iter().all(MeshPod::is_ready_for_strict))
        .then(|| format!("there may be some; run `meshctl mesh -n {namespace} --plaintext`"))
}

#[derive(Default)]
struct Observed {
    /// Whether the calls are those that leave the cluster.
    is_egress: bool,
    /// Whether pods whose outside traffic is not seen were reported. Once is enough, because the pods keep changing.
    has_reported_gaps: bool,
    calls: HashSet<ObservedCall>,
    /// Each says why the policies may be incomplete.
    warnings: BTreeSet<String>,
}

impl Observed {
    /// Collects calls until the duration is over, or the user interrupts.
    async fn watch(
        &mut self,
        first: WatchCallsResponse,
        feed: Feed<'_, WatchCallsRequest>,
        duration: Duration,
    ) -> Result<(), Failure> {
        self.add(first);
        let mut is_finished = false;
        until_interrupted(async {
            let following = timeout(duration.saturating_add(LAST_REPORTS), self.follow(feed, duration));
            is_finished = matches!(following.await, Ok(Ok(())));
            Ok(Outcome::Success)
        })
        .await?;
        if !is_finished {
            self.warn("warning: partial result: the watch ended early".to_owned());
        }
        Ok(())
    }

    async fn follow(&mut self, mut feed: Feed<'_, WatchCallsRequest>, duration: Duration) -> Result<(), Failure> {
        let started = Instant::now();
        // A new stream counts its time from 0.
        let mut stream_start = Some(Duration::ZERO);
        loop {
            match feed.next().await? {
                Update::Message(response) => {
                    let start = *stream_start.get_or_insert_with(|| started.elapsed());
                    let covered = start + Duration::from_millis(response.covered_ms);
                    self.add(response);
                    if covered >= duration {
                        return Ok(());
                    }
                }
                Update::Lost(warning) => {
                    self.warn(warning);
                    stream_start = None;
                }
            }
        }
    }

    fn add(&mut self, response: WatchCallsResponse) {
        warnings(&Missing::all(response.missing)).into_iter().for_each(|warning| self.warn(warning));
        if self.is_egress && response.egress.is_none() {
            return self.warn("warning: partial result: the watch has moved to a peer that is too old".to_owned());
        }
        for gap in response.egress.filter(|_| !self.has_reported_gaps).iter().flat_map(egress::gaps) {
            self.has_reported_gaps = true;
            self.warn(gap);
        }
        let mut is_truncated = response.truncated;
        for call in response.calls {
            if self.calls.len() + self.warnings.len() >= MAX_CALLS {
                is_truncated = true;
            } else if self.is_egress {
                egress::warning(&call).into_iter().for_each(|warning| self.warn(warning));
                self.calls.insert(call);
            } else if let Some(obstacle) = manifests::obstacle(&call) {
                let ObservedCall { source_name, destination, port, .. } = call;
                self.warn(format!("warning: no rule lets {source_name} call {destination} on port {port}: {obstacle}"));
            } else {
                self.calls.insert(call);
            }
        }
        if is_truncated {
            self.warn("warning: partial result: there are too many distinct calls, so some were dropped".to_owned());
        }
    }

    fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            note(&warning);
            self.warnings.insert(warning);
        }
    }
}
