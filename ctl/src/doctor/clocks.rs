//! Compares the clocks of the nodes, on which the validity of certificates depends.

use std::time::Duration;

use jiff::Timestamp;
use meshgate_proto::admin::ReadClockRequest;

use super::peer::{self, Answers, Peer, Unanswered};
use super::report::{self, Check, Status};
use crate::human;

/// Clocks that are read at a time.
const CONCURRENCY: usize = 32;
/// Clocks that are read at a time through an older peer. Its responses can be large, and they delay each other.
const OLDER_CONCURRENCY: usize = 4;
/// A skew that makes logs of different nodes hard to compare.
const WARNING_SKEW: Duration = Duration::from_secs(5);
/// A skew at which a new mesh certificate is not yet valid. Those are backdated by this much.
const FAILING_SKEW: Duration = Duration::from_secs(300);

/// How far a node's clock is ahead of this machine's, in milliseconds. The time that the request took makes it a range.
#[derive(Clone, Copy)]
struct Offset {
    least: i64,
    most: i64,
}

impl Offset {
    const LOCAL: Offset = Offset { least: 0, most: 0 };

    /// The skew that is certain, and its direction.
    fn against(self, other: Offset) -> (Duration, &'static str) {
        let (ahead, behind) = (self.least.saturating_sub(other.most), other.least.saturating_sub(self.most));
        let skew = Duration::from_millis(ahead.max(behind).max(0).unsigned_abs());
        (skew, if ahead > 0 { "ahead of" } else { "behind" })
    }
}

/// The readings of all nodes.
pub(super) struct Clocks<'a>(Result<Answers<'a, Offset>, String>);

pub(super) async fn read(peer: &Peer) -> Clocks<'_> {
    let members = peer.members.iter();
    Clocks(if clock(peer, "").await.is_ok() {
        peer::gather(peer::each_node(members, CONCURRENCY, move |node| offset(clock(peer, node)))).await
    } else {
        let older_clock = move |node| async move { Ok(peer.diagnostics(node).await?.now_ms) };
        peer::gather(peer::each_node(members, OLDER_CONCURRENCY, move |node| offset(older_clock(node)))).await
    })
}

/// A node's time, in Unix milliseconds.
async fn clock(peer: &Peer, node: &str) -> Result<i64, Unanswered> {
    let mut request = ReadClockRequest::default();
    node.clone_into(&mut request.node);
    let mut response = peer.ask(peer.probes().read_clock(request)).await.map_err(Unanswered::Request)?;
    response.missing.pop().map_or(Ok(response.now_ms), |missing| Err(Unanswered::Node(missing.problem)))
}

async fn offset(clock: impl Future<Output = Result<i64, Unanswered>>) -> Result<Offset, Unanswered> {
    let before = Timestamp::now().as_millisecond();
    let theirs = clock.await?;
    let after = Timestamp::now().as_millisecond();
    Ok(Offset { least: theirs.saturating_sub(after), most: theirs.saturating_sub(before) })
}

impl Clocks<'_> {
    /// The median. Of two candidates, the one that is closer to this machine's clock.
    fn reference(&self) -> Offset {
        let mut all: Vec<Offset> = self.0.iter().flat_map(|answers| &answers.found).map(|(_, it)| *it).collect();
        all.sort_by_key(|offset| offset.most);
        let middle = [all.len().saturating_sub(1) / 2, all.len() / 2].into_iter().filter_map(|index| all.get(index));
        middle.copied().min_by_key(|offset| offset.most.unsigned_abs()).unwrap_or(Offset::LOCAL)
    }

    /// The time by the mesh's clocks, in Unix seconds.
    pub(super) fn now(&self) -> i64 {
        Timestamp::now().as_millisecond().saturating_add(self.reference().most) / 1000
    }

    pub(super) fn check(&self) -> Check {
        let check = Check::new(report::CLOCKS);
        let answers = match &self.0 {
            Ok(answers) => answers,
            Err(error) => return check.unreadable(error),
        };
        let reference = self.reference();
        let (mut failing, mut skewed) = (Vec::new(), Vec::new());
        for (node, offset) in &answers.found {
            let (skew, direction) = offset.against(reference);
            let line = format!("{node} is {} {direction} the other nodes", human::age(skew));
            if skew >= FAILING_SKEW {
                failing.push(line);
            } else if skew >= WARNING_SKEW {
                skewed.push(line);
            }
        }
        let (skew, direction) = Offset::LOCAL.against(reference);
        let local =
            (skew >= WARNING_SKEW).then(|| format!("this machine is {} {direction} the nodes", human::age(skew)));
        let advice = "Synchronize the clocks of these nodes with NTP; `timedatectl` shows whether that is on.";
        check
            .passes(format!("no clock is off by {WARNING_SKEW:?} or more"))
            .problem(Status::Failed, "clocks differ so much that new certificates are rejected", failing, advice)
            .problem(Status::Warning, "clocks differ", skewed, advice)
            .without(&answers.missing)
            .notes(local)
    }
}
