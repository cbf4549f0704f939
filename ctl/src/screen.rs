//! Writes tables, lines and JSON or YAML documents to stdout, and remarks to stderr.

use std::borrow::Cow;
use std::cell::Cell as Flag;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;

use meshgate_core::printable::needs_escape;
use serde::Serialize;

use crate::failure::Failure;
use crate::flags::{Color, Format, Global};
use crate::program;
use crate::table::{Cell, Table, clean};
use crate::wrap::wrap;

/// Stdout and its output settings.
pub struct Screen {
    /// The format selected with `-o`.
    pub format: Format,
    headers: bool,
    color: bool,
    /// Stdout is a terminal that understands escape sequences.
    terminal: bool,
    closed: Flag<bool>,
}

impl Screen {
    /// Takes the settings from the flags and the environment.
    pub fn new(global: &Global) -> Self {
        let set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        let terminal = io::stdout().is_terminal() && !dumb;
        let color = is_coloured(global.color, terminal, set("NO_COLOR"));
        Self { format: global.format, headers: !global.no_headers, color, terminal, closed: Flag::new(false) }
    }

    /// The current columns and lines of the terminal, if stdout is one.
    pub fn terminal_size(&self) -> Option<(usize, usize)> {
        let size = rustix::termios::tcgetwinsize(io::stdout()).ok().filter(|_| self.terminal)?;
        (size.ws_col > 0 && size.ws_row > 0).then_some((size.ws_col.into(), size.ws_row.into()))
    }

    /// The width that output must fit: that of the terminal, if stdout is one and `-o wide` was not given.
    pub fn fit_width(&self) -> Option<usize> {
        terminal_width(io::stdout()).filter(|_| !self.is_wide())
    }

    /// A table as [`Screen::table`] lays it out.
    pub fn fitted<'a>(&self, table: &'a Table) -> Cow<'a, Table> {
        self.fit_width().map_or(Cow::Borrowed(table), |width| Cow::Owned(table.for_terminal(width)))
    }

    /// Whether `-o json` or `-o yaml` was given.
    pub fn is_document(&self) -> bool {
        matches!(self.format, Format::Json | Format::Yaml)
    }

    /// Whether `--no-headers` was left out.
    pub fn has_headers(&self) -> bool {
        self.headers
    }

    /// Rejects `-o name` for a subcommand that lists no objects.
    pub fn refuse_names(&self, verb: &str) -> Result<(), Failure> {
        if self.format == Format::Name {
            return Err(Failure::Usage(format!("`{verb}` does not support -o name, because it lists no objects")));
        }
        Ok(())
    }

    /// Whether `-o wide` was given.
    pub fn is_wide(&self) -> bool {
        self.format == Format::Wide
    }

    /// Whether the reader has closed stdout.
    pub fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// Prints a table.
    pub fn table(&self, table: &Table) -> Result<(), Failure> {
        self.write(&self.render(&self.fitted(table)))
    }

    /// Prints rows that continue an earlier table.
    pub fn continue_table(&self, table: &Table) -> Result<(), Failure> {
        self.write(&self.fitted(table).render_rows(self.headers, self.color))
    }

    /// A table with one line for each row.
    pub fn render(&self, table: &Table) -> String {
        table.render(self.headers, self.color)
    }

    /// A cell with its color, if colors are on.
    pub fn paint(&self, cell: &Cell) -> String {
        cell.paint(self.color)
    }

    /// Prints each list of cells as one line, separated by spaces.
    pub fn lines(&self, lines: &[Vec<Cell>]) -> Result<(), Failure> {
        let mut text = String::new();
        let width = self.fit_width().unwrap_or(usize::MAX);
        for line in lines {
            let words: Vec<String> = line.iter().map(|cell| cell.paint(self.color)).collect();
            text.push_str(&wrap(&words.join(" "), width));
            text.push('\n');
        }
        self.write(&text)
    }

    /// Prints names, each once, in order.
    pub fn names(&self, names: impl IntoIterator<Item = String>) -> Result<(), Failure> {
        let mut seen = std::collections::HashSet::new();
        let mut text = String::new();
        for name in names {
            if seen.insert(name.clone()) {
                text.push_str(&clean(&name));
                text.push('\n');
            }
        }
        self.write(&text)
    }

    /// Prints a document as YAML with `-o yaml`, otherwise as JSON.
    pub fn document(&self, value: &impl Serialize) -> Result<(), Failure> {
        let text = if self.format == Format::Yaml { yaml(value) } else { json(serde_json::to_string_pretty(value)) };
        self.write(&text?)
    }

    /// Prints one of a series of documents: JSON on one line, or YAML after a separator.
    pub fn record(&self, value: &impl Serialize) -> Result<(), Failure> {
        self.separate()?;
        self.write(&if self.format == Format::Yaml { yaml(value) } else { json(serde_json::to_string(value)) }?)
    }

    /// Prints the separator between consecutive documents, if the format has one.
    pub fn separate(&self) -> Result<(), Failure> {
        if self.format == Format::Yaml { self.write("---\n") } else { Ok(()) }
    }

    /// Writes and flushes. A broken pipe, as after `| head`, is not an error.
    pub fn write(&self, text: &str) -> Result<(), Failure> {
        let mut stdout = io::stdout().lock();
        match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.closed.set(true);
                Ok(())
            }
            result => result.map_err(Failure::Local),
        }
    }
}

/// Prints a line to stderr, escaped, and with the commands in it as the user would type them.
pub fn note(text: &str) {
    write_stderr(&clean(&program::hint(text)));
}

/// Prints an error and its advice to stderr.
pub fn print_failure(failure: &Failure) {
    write_stderr(&failure.to_string());
}

fn write_stderr(text: &str) {
    let width = terminal_width(io::stderr()).unwrap_or(usize::MAX);
    // If stderr is closed, there is nowhere to report that.
    let _ = writeln!(io::stderr(), "{}", wrap(text, width));
}

fn terminal_width(stream: impl AsFd) -> Option<usize> {
    let columns = rustix::termios::tcgetwinsize(stream).ok()?.ws_col;
    (columns > 0).then_some(usize::from(columns))
}

fn is_raw_control(c: char) -> bool {
    c != '\n' && needs_escape(c)
}

/// Ends serialized JSON with a newline, and escapes what `serde_json` leaves as it is. That only occurs in strings.
fn json(serialized: serde_json::Result<String>) -> Result<String, Failure> {
    let text = serialized.map_err(|error| Failure::Local(error.into()))?;
    let mut out = String::with_capacity(text.len() + 1);
    for c in text.chars() {
        if is_raw_control(c) { out.push_str(&format!("\\u{:04x}", u32::from(c))) } else { out.push(c) }
    }
    Ok(out + "\n")
}

/// Serializes a YAML document. The serializer cannot escape direction marks, so a document with one is written in the
/// syntax of JSON, which is also YAML.
pub fn yaml(value: &impl Serialize) -> Result<String, Failure> {
    let text = serde_saphyr::to_string(value).map_err(|error| Failure::Local(io::Error::other(error)))?;
    if text.contains(is_raw_control) {
        // Without the comment, kubectl would take a whole file for JSON.
        return Ok(format!(
            "# In JSON syntax, to escape control characters.\n{}",
            json(serde_json::to_string_pretty(value))?
        ));
    }
    Ok(text)
}

/// Whether to use colors. `unwanted` means that the environment disables them, which `--color always` overrides.
fn is_coloured(choice: Color, terminal: bool, unwanted: bool) -> bool {
    match choice {
        Color::Always => true,
        Color::Never => false,
        Color::Auto => terminal && !unwanted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colour_needs_a_terminal_and_no_objection_or_a_flag() {
        assert!(is_coloured(Color::Auto, true, false));
        assert!(!is_coloured(Color::Auto, true, true));
        assert!(!is_coloured(Color::Auto, false, false));
        assert!(is_coloured(Color::Always, false, true));
        assert!(!is_coloured(Color::Never, true, false));
    }
}
