//! What all listings share: the output formats, the report of missing peers, and `--watch`.

use std::collections::HashSet;
use std::time::Duration;

use serde::Serialize;

use crate::failure::{Failure, Outcome};
use crate::flags::Format;
use crate::interrupt::until_interrupted;
use crate::missing::{Missing, MissingReporter};
use crate::screen::{Screen, note};
use crate::table::{Cell, Table, Tint};

/// Poll interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Ends the row of something that was removed.
const GONE: &str = "gone";

/// The `--watch` flag.
#[derive(Clone, Copy, clap::Args)]
pub struct Watch {
    /// After the list, print changes until interrupted; a row that was removed ends in `gone`
    #[arg(short = 'w', long)]
    pub watch: bool,
}

/// The `-n` and `-A` flags.
#[derive(clap::Args)]
pub struct Scope {
    /// Show only what concerns this namespace
    #[arg(short = 'n', long)]
    pub namespace: Option<String>,
    /// Show all namespaces (the default)
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
}

/// A document that can also be shown as rows.
pub trait Listing: Serialize + PartialEq {
    /// Its rows in the format of `screen`.
    fn view(&self, screen: &Screen) -> View;

    /// The peers whose data it lacks.
    fn missing(&self) -> &[Missing] {
        &[]
    }

    /// The exit code without `--watch`.
    fn outcome(&self) -> Outcome {
        Outcome::Success
    }
}

/// A listing as rows.
#[derive(Default)]
pub struct View {
    /// The columns, without rows.
    pub table: Table,
    /// The rows.
    pub rows: Vec<Row>,
    /// Remarks for stderr.
    pub notes: Vec<String>,
}

/// One row of a listing.
#[derive(Default)]
pub struct Row {
    /// What `-o name` prints; nothing if it is empty.
    pub name: String,
    /// Identifies the row across changes. A row without a key is never reported as removed.
    pub key: String,
    /// `--watch` prints the row again when this changes. It leaves out what changes all the time, such as an age.
    pub state: String,
    /// The cells.
    pub cells: Vec<Cell>,
}

impl Row {
    /// A row that `--watch` prints again when any cell changes.
    pub fn new(name: String, key: String, cells: Vec<Cell>) -> Self {
        Self { name, key, state: format!("{cells:?}"), cells }
    }
}

/// Prints a listing, once or as it changes.
pub async fn show<L: Listing>(
    screen: &Screen,
    watch: Watch,
    mut fetch: impl AsyncFnMut() -> Result<L, Failure>,
) -> Result<Outcome, Failure> {
    let mut printer = Printer { screen, before: None, view: View::default(), missing: MissingReporter::default() };
    if watch.watch {
        return until_interrupted(follow(printer, fetch)).await;
    }
    let listing = fetch().await?;
    let outcome = listing.outcome();
    printer.print(listing)?;
    Ok(outcome)
}

/// Prints the listing and then its changes, until stdout is closed. After the first response, it keeps polling while no
/// peer is reachable.
async fn follow<L: Listing>(
    mut printer: Printer<'_, L>,
    mut fetch: impl AsyncFnMut() -> Result<L, Failure>,
) -> Result<Outcome, Failure> {
    printer.print(fetch().await?)?;
    let mut failing = false;
    while !printer.screen.is_closed() {
        tokio::time::sleep(WATCH_INTERVAL).await;
        match fetch().await {
            Ok(now) => {
                if std::mem::take(&mut failing) {
                    note("A peer responds again.");
                }
                printer.print(now)?;
            }
            Err(failure @ Failure::Usage(_)) => return Err(failure),
            Err(_) if failing => {}
            Err(failure) => {
                note(&format!("warning: {}; retrying until a peer responds", failure.summary()));
                failing = true;
            }
        }
    }
    Ok(Outcome::Success)
}

/// Prints successive states of a listing, each without what the previous one showed.
struct Printer<'a, L> {
    screen: &'a Screen,
    before: Option<L>,
    view: View,
    missing: MissingReporter,
}

impl<L: Listing> Printer<'_, L> {
    fn print(&mut self, now: L) -> Result<(), Failure> {
        if self.before.as_ref() == Some(&now) {
            return Ok(());
        }
        if self.screen.is_document() {
            if self.before.is_some() {
                self.screen.separate()?;
            }
            self.screen.document(&now)?;
        } else {
            let view = now.view(self.screen);
            self.print_rows(&view)?;
            view.notes.iter().filter(|text| !self.view.notes.contains(text)).for_each(|text| note(text));
            self.missing.report(now.missing());
            self.view = view;
        }
        self.before = Some(now);
        Ok(())
    }

    /// Prints the rows that are new or changed, and then those that were removed.
    fn print_rows(&self, view: &View) -> Result<(), Failure> {
        let old: HashSet<_> = self.view.rows.iter().map(|row| (&row.key, &row.state)).collect();
        let is_changed = |row: &Row| !old.contains(&(&row.key, &row.state));
        if self.screen.format == Format::Name {
            let named = view.rows.iter().filter(|row| is_changed(row) && !row.name.is_empty());
            return self.screen.names(named.map(|row| row.name.clone()));
        }
        let keys: HashSet<_> = view.rows.iter().map(|row| &row.key).collect();
        let gone = self.view.rows.iter().filter(|row| !row.key.is_empty() && !keys.contains(&row.key));
        let mut table = view.table.clone();
        for row in &view.rows {
            // Unchanged rows count towards the widths, so that the columns stay where they were.
            if is_changed(row) { table.push(row.cells.clone()) } else { table.make_room_for(&row.cells) }
        }
        for row in gone {
            table.push(row.cells.iter().cloned().chain([Cell::new(GONE, Tint::Warn)]).collect());
        }
        if self.before.is_some() {
            return self.screen.continue_table(&table);
        }
        self.screen.table(&table)?;
        if self.screen.fitted(&table).is_shortened() {
            note("Values with … are shortened; -o wide shows them in full.");
        }
        Ok(())
    }
}
