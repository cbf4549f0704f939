//! `meshctl leader`: shows the current leader and when it was elected.

use jiff::Timestamp;
use meshgate_proto::admin::GetLeaderRequest;

use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::flags::Format;
use crate::human;
use crate::output::Leader;
use crate::screen::{Screen, note};
use crate::table::{Cell, Table, Tint, plain};

/// Prints the leader. The exit code is 1 if there is none.
pub async fn run(mesh: &Mesh, screen: &Screen) -> Result<Outcome, Failure> {
    let answer = mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.get_leader(GetLeaderRequest {}).await).await?;
    let leader = Leader::from(answer);
    match screen.format {
        Format::Json | Format::Yaml => screen.document(&leader)?,
        Format::Name => screen.names(leader.node.iter().map(|node| format!("peer/{node}")))?,
        Format::Table | Format::Wide | Format::Markdown => screen.table(&table(&leader))?,
    }
    if leader.node.is_none() {
        note("There is no leader. Peers keep serving their current configuration; changes wait for an election.");
    }
    Ok(Outcome::finding_if(leader.node.is_none()))
}

fn table(leader: &Leader) -> Table {
    let mut table = Table::new(&["EPOCH", "LEADER", "SINCE", "AGE", "REV"]);
    let node = leader.node.as_deref().map_or_else(|| Cell::new("<none>", Tint::Bad), plain);
    let age = leader.since.map(|since| human::age(human::since(since, Timestamp::now())));
    table.push(vec![
        plain(leader.epoch.to_string()),
        node,
        plain(leader.since.map(|since| since.to_string()).unwrap_or_default()),
        plain(age.unwrap_or_default()),
        plain(leader.rev.to_string()),
    ]);
    table
}
