//! The demo's output: an overview, and a live status below it. On a terminal the status is redrawn in place; otherwise
//! one line is printed for each change.

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use meshgate_proto::admin::Route;

use super::echo::Backend;
use super::fleet::NODES;
use super::layout::Layout;
use super::view::View;
use crate::listeners::Listeners;
use crate::suggestions::Suggestion;

/// The maximum line width.
pub(crate) const WIDTH: usize = 100;
/// The most routes of a user's directory that are listed. `meshctl routes` shows all of them.
const MAX_ROUTES: usize = 20;
/// The width of the smallest terminal that the summary is made for.
const SUMMARY_WIDTH: usize = 80;
/// The lines that the summary has for problems, requests and routes.
const SUMMARY_ITEMS: usize = 4;

/// The overview: the nodes, the Gateways and what to try.
#[derive(Clone, Debug)]
pub(crate) struct Overview {
    /// Where the manifests are.
    pub source: PathBuf,
    /// Whether the manifests are the demo's own copy.
    pub own_source: bool,
    /// Where the logs are.
    pub logs: PathBuf,
    /// Gateways' addresses.
    pub listeners: Listeners,
    /// Echo backends.
    pub backends: Vec<Backend>,
    /// Requests to try.
    pub suggestions: Vec<Suggestion>,
    /// The routes to list if there are no requests to try.
    pub routes: Vec<Route>,
}

impl Overview {
    /// Collects the contents of the overview.
    pub(crate) fn new(
        layout: &Layout,
        places: Listeners,
        backends: Vec<Backend>,
        tries: Vec<Suggestion>,
        routes: Vec<Route>,
    ) -> Self {
        Overview {
            source: layout.source().to_owned(),
            own_source: layout.own_source(),
            logs: layout.root().join("logs"),
            listeners: places,
            backends,
            suggestions: tries,
            routes,
        }
    }

    /// The whole overview.
    pub(crate) fn lines(&self, dashboard_url: &str) -> Vec<String> {
        let mut lines = vec![
            "meshgate demo: three peers on this machine, each a gateway and a reconciler. Ctrl-C to stop.".to_owned(),
        ];
        lines.extend([String::new(), "NODES".to_owned()]);
        self.node_lines(&mut lines);
        lines.extend(self.served_lines());
        lines.extend([String::new(), "INSPECT AND EDIT".to_owned()]);
        lines.push(format!("  dashboard  {dashboard_url}"));
        lines.push("  meshctl routes     (or: peers, endpoints, certs, verify, leader, analyze)".to_owned());
        lines.push("  meshctl tap        (requests as they happen; `meshctl top` sums them up by route)".to_owned());
        lines.push("  in a checkout, meshctl is: cargo run --profile quick -p meshctl --".to_owned());
        let copied = if self.own_source { " (a copy; edit it and watch the revision)" } else { "" };
        lines.push(format!("  manifests  {}{copied}", self.source.display()));
        lines.push(format!("  logs       {}", self.logs.display()));
        lines.push("  kill -9 the leader's PID to see a failover; the demo restarts a peer that exits".to_owned());
        lines.push(String::new());
        lines
    }

    /// What a terminal shows instead of the overview, which is in the file `more`. It fits 80 by 24 with the status.
    pub(crate) fn summary(&self, dashboard_url: &str, more: &Path) -> Vec<String> {
        let mut lines = vec!["Three peers are running. Ctrl-C stops them.".to_owned(), String::new(), "TRY".to_owned()];
        let mut items = Vec::new();
        if self.suggestions.is_empty() {
            self.route_lines(&mut items);
        }
        let short = self.suggestions.iter().filter(|one| !one.command.contains('\n'));
        items.extend(short.flat_map(|one| [format!("  # {}", one.what), format!("  {}", one.command)]));
        let problems = self.listeners.problems().into_iter().map(|problem| format!("  ! {problem}"));
        lines.extend(problems.chain(items.iter().map(|item| abbreviate(item))).take(SUMMARY_ITEMS));
        lines.extend([
            "  meshctl routes     (or: gateways, peers, tap, top, analyze)".to_owned(),
            String::new(),
            format!("  dashboard  {dashboard_url}"),
            format!("  manifests  {}", self.source.display()),
            format!("  logs       {}", self.logs.display()),
            format!("  more       cat {}", more.display()),
            String::new(),
        ]);
        lines
    }

    /// The part that depends on the manifests.
    pub(crate) fn served_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        lines.extend([String::new(), "GATEWAYS (n is 1, 2 or 3 for node-a, node-b or node-c)".to_owned()]);
        let summaries = self.listeners.summaries();
        if summaries.is_empty() {
            lines.push("  none (yet)".to_owned());
        }
        let width = summaries.iter().map(|summary| summary.gateway.len()).max().unwrap_or_default();
        for summary in summaries {
            let indent = 2 + width + 2;
            let first = format!("  {:<width$}  ", summary.gateway);
            wrap(&mut lines, first, indent, &summary.listeners);
        }
        lines.extend(self.listeners.problems().iter().map(|problem| format!("  ! {problem}")));
        lines.extend([String::new(), "TRY".to_owned()]);
        if self.suggestions.is_empty() {
            self.route_lines(&mut lines)
        } else {
            self.try_lines(&mut lines)
        }
        lines
    }

    fn node_lines(&self, lines: &mut Vec<String>) {
        for node in NODES {
            let first = format!("  {}  admin {}:15000  metrics :15020  ", node.name, node.base());
            let indent = first.len();
            let pods: Vec<String> = self
                .backends
                .iter()
                .filter(|backend| backend.number == node.number)
                .map(|backend| backend.pod.clone())
                .collect();
            if pods.is_empty() {
                lines.push(first.trim_end().to_owned());
            } else {
                wrap(lines, format!("{first}pods "), indent + "pods ".len(), &pods);
            }
        }
        if self.backends.is_empty() {
            lines.push("  No echo backends: requests go to the addresses in your EndpointSlices.".to_owned());
        } else {
            lines.push(
                "  Pods accept connections only from their own node's peer, so other nodes must use the tunnel."
                    .to_owned(),
            );
        }
    }

    fn try_lines(&self, lines: &mut Vec<String>) {
        for one in &self.suggestions {
            lines.push(format!("  # {}", one.what));
            lines.extend(one.command.lines().map(|line| format!("  {line}")));
        }
    }

    fn route_lines(&self, lines: &mut Vec<String>) {
        if self.routes.is_empty() {
            lines.push("  no routes yet; `meshctl analyze` lists the problems in your manifests".to_owned());
        }
        for route in self.routes.iter().take(MAX_ROUTES) {
            let host = if route.host.is_empty() { "*" } else { &route.host };
            let address = route.addresses.first().map_or("not bound", String::as_str);
            // A regular expression is shown as `~ /...`.
            let gap = if route.path.starts_with('/') { "" } else { " " };
            let to = if route.backends.is_empty() { String::new() } else { format!(" -> {}", route.backends) };
            let line = format!(
                "  {address:<18} {host}{gap}{}  {} {}/{}#{}{to}",
                route.path, route.kind, route.namespace, route.name, route.rule
            );
            lines.push(line.chars().take(WIDTH).collect());
        }
        if self.routes.len() > MAX_ROUTES {
            lines.push(format!("  and {} more", self.routes.len() - MAX_ROUTES));
        }
    }
}

/// Ends a line with `…` if it is too wide for the summary.
fn abbreviate(line: &str) -> String {
    if line.chars().count() > SUMMARY_WIDTH { cut(line, SUMMARY_WIDTH - 1) + "…" } else { line.to_owned() }
}

/// Appends words separated by two spaces, wrapping them at [`WIDTH`].
fn wrap(lines: &mut Vec<String>, first: String, indent: usize, words: &[String]) {
    let mut line = first;
    let mut fresh = true;
    for word in words {
        if !fresh && line.len() + 2 + word.len() > WIDTH {
            lines.push(std::mem::replace(&mut line, " ".repeat(indent)));
            fresh = true;
        }
        if !fresh {
            line.push_str("  ");
        }
        line.push_str(word);
        fresh = false;
    }
    lines.push(line);
}

/// Standard output.
pub(crate) struct Screen<W: Write> {
    out: W,
    terminal: bool,
    /// The number of status lines that are currently drawn above the cursor.
    drawn: usize,
    /// The last status line that was printed, if the output is not a terminal.
    last: String,
}

impl Screen<io::Stdout> {
    /// The process's standard output.
    pub(crate) fn stdout() -> Self {
        let out = io::stdout();
        let terminal = out.is_terminal();
        Screen::new(out, terminal)
    }
}

impl<W: Write> Screen<W> {
    fn new(out: W, terminal: bool) -> Self {
        Screen { out, terminal, drawn: 0, last: String::new() }
    }

    /// Whether the output is a terminal.
    pub(crate) fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// Prints permanent lines.
    ///
    /// # Errors
    /// The output cannot be written.
    pub(crate) fn print(&mut self, lines: &[String]) -> io::Result<()> {
        self.erase()?;
        for line in lines {
            writeln!(self.out, "{line}")?;
        }
        self.out.flush()
    }

    /// Redraws the live status.
    ///
    /// # Errors
    /// The output cannot be written.
    pub(crate) fn draw(&mut self, view: &View) -> io::Result<()> {
        if !self.terminal {
            let brief = view.brief();
            if brief != self.last {
                writeln!(self.out, "{brief}")?;
                self.last = brief;
            }
            return self.out.flush();
        }
        self.erase()?;
        let lines = view.lines();
        // A wrapped line would take more rows than `drawn` counts.
        let width = width();
        for line in &lines {
            writeln!(self.out, "{}", cut(line, width))?;
        }
        self.drawn = lines.len();
        self.out.flush()
    }

    /// Erases the live status, so that the next output replaces it.
    fn erase(&mut self) -> io::Result<()> {
        if self.drawn > 0 {
            write!(self.out, "\x1b[{}A\x1b[J", self.drawn)?;
            self.drawn = 0;
        }
        Ok(())
    }
}

/// The width of the terminal, or no limit if it is unknown.
fn width() -> usize {
    let size = rustix::termios::tcgetwinsize(io::stdout());
    size.map_or(usize::MAX, |size| if size.ws_col == 0 { usize::MAX } else { size.ws_col.into() })
}

/// Cuts a line to `width` visible characters. Escape sequences do not count.
fn cut(line: &str, width: usize) -> String {
    let mut kept = String::with_capacity(line.len());
    let (mut room, mut escape) = (width, false);
    for c in line.chars() {
        if escape || c == '\x1b' {
            escape = !c.is_ascii_alphabetic();
            kept.push(c);
        } else if room > 0 {
            room -= 1;
            kept.push(c);
        }
    }
    kept
}

#[cfg(test)]
#[path = "screen_tests.rs"]
pub(crate) mod tests;
