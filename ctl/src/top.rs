//! `meshctl top`: a live table of the rate, errors and latency of all nodes' traffic.

use clap::ValueEnum;
use meshgate_proto::admin::{DetailedTopResponse, TopRequest};

use crate::connect::Mesh;
use crate::failure::{Failure, Outcome};
use crate::feed::{Feed, Update};
use crate::flags::{Format, parse_seconds};
use crate::interrupt::until_interrupted;
use crate::missing::{Missing, MissingReporter, warnings};
use crate::output::{Stats, Top, TopRow};
use crate::screen::{Screen, note};
use crate::table::{Cell, Table, Tint, plain, shorten};
use crate::terminal::{FullScreen, quit_key};
use crate::{human, kinds};

/// The default window in seconds.
const WINDOW: u32 = 10;
/// The same for a single report, which the user waits for.
pub const SAMPLE_WINDOW: u32 = 3;
/// The longest window that peers support.
const MAX_WINDOW: u32 = 60;
const TRUNCATED: &str = "warning: there are too many rows, so some traffic is only in the total";
const OLDER: &str = "warning: a peer runs an older version, which does not count refused requests";

/// Flags of `meshctl top`.
#[derive(clap::Args)]
pub struct Args {
    /// What to show one row for
    #[arg(value_enum, default_value_t = Grouping::Routes)]
    by: Grouping,
    /// Show only rows that name an object in this namespace
    #[arg(short = 'n', long)]
    namespace: Option<String>,
    /// What to show first
    #[arg(long, value_enum, default_value_t = Order::Rate)]
    sort: Order,
    /// The time that the figures cover, at most 1m [default: 10s, or 3s with --once]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| parse_seconds(text, MAX_WINDOW))]
    window: Option<u32>,
    /// Measure for one window, print the result and exit
    #[arg(long)]
    once: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Grouping {
    /// Each route
    #[value(alias = "route")]
    Routes,
    /// Each workload that receives traffic
    #[value(alias = "workload")]
    Workloads,
    /// Each pair of caller and workload
    #[value(alias = "call")]
    Calls,
}

#[derive(Clone, Copy, ValueEnum)]
enum Order {
    /// The most requests
    Rate,
    /// The largest share of errors
    Errors,
    /// The highest 99th percentile
    Latency,
}

/// Shows the reports until interrupted, or one with `--once`.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    let request = TopRequest {
        window_seconds: args.window.unwrap_or(if args.once { SAMPLE_WINDOW } else { WINDOW }),
        routes: args.by == Grouping::Routes,
        workloads: args.by == Grouping::Workloads,
        calls: args.by == Grouping::Calls,
        ..TopRequest::default()
    };
    let mut feed = Feed::new(mesh, request);
    if args.once {
        let top = document(feed.full_window_detailed().await?, &args);
        if screen.is_document() {
            screen.document(&top)?;
        } else {
            print(screen, &top, args.by, &mut Notices::default())?;
        }
        return Ok(Outcome::Success);
    }
    if screen.terminal_size().is_some() && matches!(screen.format, Format::Table | Format::Wide) {
        until_interrupted(redraw(feed, screen, &args)).await
    } else {
        until_interrupted(append(feed, screen, &args)).await
    }
}

fn document(report: DetailedTopResponse, args: &Args) -> Top {
    let mut top = Top::from(report);
    if let Some(namespace) = &args.namespace {
        top.rows.retain(|row| names(row).any(|name| kinds::namespace_of(name) == Some(namespace)));
    }
    let key = |stats: &Stats| match args.sort {
        Order::Rate => stats.rate,
        Order::Errors => stats.error_percent(),
        Order::Latency => stats.p99_ms,
    };
    top.rows.sort_by(|a, b| key(&b.stats).total_cmp(&key(&a.stats)).then_with(|| names(a).cmp(names(b))));
    top
}

fn names(row: &TopRow) -> impl Iterator<Item = &String> {
    [&row.route, &row.source, &row.destination].into_iter().flatten()
}

/// The warnings that stderr has shown.
#[derive(Default)]
struct Notices {
    missing: MissingReporter,
    truncated: bool,
}

/// Prints one report after another.
async fn append(mut feed: Feed<'_, TopRequest>, screen: &Screen, args: &Args) -> Result<Outcome, Failure> {
    let mut notices = Notices::default();
    while !screen.is_closed() {
        match feed.next().await? {
            Update::Lost(warning) => note(&warning),
            Update::Message(report) if screen.is_document() => screen.record(&document(report, args))?,
            Update::Message(report) => {
                print(screen, &document(report, args), args.by, &mut notices)?;
                screen.write("\n")?;
            }
        }
    }
    Ok(Outcome::Success)
}

fn print(screen: &Screen, top: &Top, by: Grouping, notices: &mut Notices) -> Result<(), Failure> {
    if screen.format == Format::Name {
        screen.names(top.rows.iter().flat_map(names).cloned())?;
    } else {
        if screen.has_headers() {
            screen.lines(&[vec![plain(summary(top))]])?;
        }
        screen.table(&table(&top.rows, by, screen.is_wide(), None))?;
    }
    notices.missing.report(&top.missing);
    if !std::mem::replace(&mut notices.truncated, top.truncated) && top.truncated {
        note(TRUNCATED);
    }
    Ok(())
}

/// Draws each report over the previous one.
async fn redraw(mut feed: Feed<'_, TopRequest>, screen: &Screen, args: &Args) -> Result<Outcome, Failure> {
    // An error at the start should not make the screen flash.
    let mut update = Update::Message(feed.try_next().await?);
    let full_screen = FullScreen::enter(screen)?;
    let drawing = async {
        while !screen.is_closed() {
            let (width, height) = screen.terminal_size().unwrap_or_default();
            let mut lines = match update {
                Update::Message(report) => frame(screen, &document(report, args), args.by, (width, height)),
                // Old figures would look current.
                Update::Lost(warning) => vec![screen.paint(&Cell::new(shorten(&warning, width), Tint::Warn))],
            };
            lines.truncate(height);
            full_screen.draw(&lines)?;
            update = feed.next().await?;
        }
        Ok(Outcome::Success)
    };
    tokio::select! {
        result = drawing => result,
        () = quit_key() => Ok(Outcome::Success),
    }
}

/// The lines of a screen of the given width and height.
fn frame(screen: &Screen, top: &Top, by: Grouping, (width, height): (usize, usize)) -> Vec<String> {
    let line = |text: &str, tint| screen.paint(&Cell::new(shorten(text, width), tint));
    let mut lines = vec![line(&summary(top), Tint::Plain)];
    lines.extend(problems(&top.missing, top.truncated).map(|warning| line(&warning, Tint::Warn)));
    lines.extend(top.refused.is_none().then(|| line(OLDER, Tint::Warn)));
    lines.push(String::new());
    // The header and the footer take a line each.
    let shown = top.rows.len().min(height.saturating_sub(lines.len() + 2));
    let rows = table(&top.rows[..shown], by, screen.is_wide(), Some(width));
    lines.extend(screen.render(&rows).lines().map(str::to_owned));
    let footer = match top.rows.len() - shown {
        0 if shown == 0 => "No traffic. Press q to quit.".to_owned(),
        0 => "Press q to quit.".to_owned(),
        hidden => format!("{} not shown. Press q to quit.", human::count(hidden, "row")),
    };
    lines.push(line(&footer, Tint::Plain));
    lines
}

fn problems(missing: &[Missing], truncated: bool) -> impl Iterator<Item = String> {
    warnings(missing).into_iter().chain(truncated.then(|| TRUNCATED.to_owned()))
}

/// `Last 10s on 3 nodes: 120 rps, 0.8% errors, p99 21ms`
fn summary(top: &Top) -> String {
    let figures = match &top.total {
        total if total.count == 0 => "no traffic".to_owned(),
        total => {
            let (rate, errors) = (human::rate(total.rate), human::percent(total.error_percent()));
            format!("{rate} rps, {errors} errors, p99 {}", human::millis(total.p99_ms))
        }
    };
    let refused = match top.refused {
        Some(refused @ 1..) => format!(", {} refused", human::percent(top.total.percent(refused))),
        _ => String::new(),
    };
    format!("Last {:.0}s on {}: {figures}{refused}", top.seconds, human::count(top.nodes as usize, "node"))
}

fn table(rows: &[TopRow], by: Grouping, wide: bool, width: Option<usize>) -> Table {
    let subject: &[&'static str] = match by {
        Grouping::Routes => &["ROUTE"],
        Grouping::Workloads => &["WORKLOAD"],
        Grouping::Calls => &["SOURCE", "DESTINATION"],
    };
    // REFUSED comes last, because scripts know the other columns by their position.
    let mut table = Table::new(&[subject, Stats::columns(wide), &["REFUSED"][..]].concat());
    if let Some(width) = width.filter(|_| !wide) {
        table.fit(width, &vec![1; subject.len()]);
    }
    for row in rows {
        let name = |name: &Option<String>| plain(name.as_deref().unwrap_or_default());
        let mut cells = match by {
            Grouping::Routes => vec![plain(row.route.as_deref().unwrap_or("<no-route>"))],
            Grouping::Workloads => vec![name(&row.destination)],
            Grouping::Calls => vec![name(&row.source), name(&row.destination)],
        };
        cells.extend(row.stats.cells(wide));
        cells.push(match row.refused {
            Some(0) => plain(human::percent(0.0)),
            Some(refused) => Cell::new(human::percent(row.stats.percent(refused)), Tint::Warn),
            None => plain("?"),
        });
        table.push(cells);
    }
    table
}
