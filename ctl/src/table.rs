//! Aligned columns in the style of kubectl. In a table that must fit a width, cells are shortened or wrapped.

use meshgate_core::printable::needs_escape;

use crate::wrap::{split_cell, wrap};

/// Spaces between columns.
const GAP: usize = 3;
/// The same in a table that would otherwise not fit.
const NARROW_GAP: usize = 2;
/// On a terminal, a column that may be shortened keeps this width as long as others have room to spare.
const SHORTENED_WIDTH: usize = 12;
/// The same for a column that wraps. It holds an IPv4 address and port.
const WRAPPED_WIDTH: usize = 21;
/// Holds most references to an object, and leaves room for other columns in 80.
const NAME_WIDTH: usize = 36;

/// The severity of a cell, which selects its color.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tint {
    /// No color.
    Plain,
    /// Healthy: green.
    Good,
    /// Needs attention: yellow.
    Warn,
    /// Failed: red.
    Bad,
}

/// A text and its color.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell {
    text: String,
    tint: Tint,
}

impl Cell {
    /// Escapes control characters, since the text may come from a peer. An empty text becomes `-`.
    pub fn new(text: impl AsRef<str>, tint: Tint) -> Self {
        let text = text.as_ref();
        Self { text: if text.is_empty() { "-".to_owned() } else { clean(text) }, tint }
    }

    /// The least width at which the text wraps only at spaces.
    pub fn longest_word(&self) -> usize {
        self.text.split(' ').map(|word| word.chars().count()).max().unwrap_or_default()
    }

    /// The text, wrapped in ANSI color codes if `color` is set.
    pub fn paint(&self, color: bool) -> String {
        let code = match self.tint {
            Tint::Good if color => 32,
            Tint::Warn if color => 33,
            Tint::Bad if color => 31,
            _ => return self.text.clone(),
        };
        format!("\x1b[{code}m{}\x1b[0m", self.text)
    }
}

/// A cell without color.
pub fn plain(text: impl AsRef<str>) -> Cell {
    Cell::new(text, Tint::Plain)
}

/// Escapes control characters and direction marks, so that a name or message cannot change how a terminal shows text.
pub fn clean(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) { out.extend(c.escape_default()) } else { out.push(c) }
    }
    out
}

/// Shortens a text to `width` with `…`. A host, path or object name loses its middle, because those tend to differ at
/// both ends. Anything else loses its end, so that a list does not appear to have an entry made of two.
pub fn shorten(text: &str, width: usize) -> String {
    let length = text.chars().count();
    if length <= width {
        return text.to_owned();
    }
    let is_name = text.contains(['/', '.']) && !text.contains(' ');
    let tail = if is_name { width.saturating_sub(1) / 2 } else { 0 };
    let head = width.saturating_sub(tail + 1);
    text.chars().take(head).chain(['…']).chain(text.chars().skip(length - tail)).collect()
}

/// A table with optional headers.
#[derive(Clone, Default)]
pub struct Table {
    headers: Vec<&'static str>,
    rows: Vec<Vec<Cell>>,
    /// The widest cell of each column so far, without the headers.
    widths: Vec<usize>,
    /// The greatest width of the table.
    limit: Option<usize>,
    /// See [`Table::fit`].
    shares: Vec<usize>,
    /// The headers of the columns that a terminal leaves out.
    hidden: Vec<&'static str>,
    /// A cell may take several lines, which would break a script that reads the table.
    wraps: bool,
    /// Cells are words of a sentence, not columns.
    is_text: bool,
    /// Each column keeps its width here as long as another can be narrowed.
    protected_widths: Vec<usize>,
}

impl Table {
    /// A table without rows; without headers too if `headers` is empty.
    pub fn new(headers: &[&'static str]) -> Self {
        Self { headers: headers.to_vec(), ..Self::default() }
    }

    /// A table whose cells are not aligned, but separated by one space.
    pub fn text() -> Self {
        Self { is_text: true, ..Self::default() }
    }

    /// Limits the table to `width`. The first columns are shortened if necessary, towards widths in the proportion of
    /// `shares`. A column without a share, or with 0, is never shortened.
    pub fn fit(&mut self, width: usize, shares: &[usize]) {
        self.limit = Some(width);
        self.shares = shares.to_vec();
    }

    /// Makes a terminal wrap the other columns before the names in the first.
    pub fn protect_first_column(&mut self) {
        self.protect(vec![NAME_WIDTH]);
    }

    /// Makes a terminal narrow no column below its entry in `widths`, if the table can fit without that.
    pub fn protect(&mut self, widths: Vec<usize>) {
        self.protected_widths = widths;
    }

    /// The least width that leaves each visible column its header and its protected width.
    pub fn protected_width(&self) -> usize {
        let mut widths = self.protected_widths.clone();
        widen(&mut widths, self.headers.iter().map(|header| header.len()));
        self.shown(&widths).iter().map(|width| width + NARROW_GAP).sum::<usize>().saturating_sub(NARROW_GAP)
    }

    /// Leaves these columns out on a terminal, except with `-o wide`.
    pub fn hide(&mut self, headers: &[&'static str]) {
        self.hidden.extend_from_slice(headers);
    }

    /// The table as a terminal of this width shows it.
    pub fn for_terminal(&self, width: usize) -> Self {
        Self {
            headers: self.shown(&self.headers),
            rows: self.rows.iter().map(|row| self.shown(row)).collect(),
            widths: self.shown(&self.widths),
            limit: Some(self.limit.unwrap_or(width).min(width)),
            shares: self.shown(&self.shares),
            hidden: Vec::new(),
            wraps: true,
            is_text: self.is_text,
            protected_widths: self.shown(&self.protected_widths),
        }
    }

    /// Takes a value for each column, and returns those of the columns that are not hidden.
    fn shown<T: Clone>(&self, values: &[T]) -> Vec<T> {
        let is_shown = |column: usize| self.headers.get(column).is_none_or(|header| !self.hidden.contains(header));
        values.iter().enumerate().filter(|(column, _)| is_shown(*column)).map(|(_, value)| value.clone()).collect()
    }

    /// Adds a row.
    pub fn push(&mut self, row: Vec<Cell>) {
        self.make_room_for(&row);
        self.rows.push(row);
    }

    /// Widens the columns as if the table had this row.
    pub fn make_room_for(&mut self, row: &[Cell]) {
        widen(&mut self.widths, row.iter().map(|cell| cell.text.chars().count()));
    }

    /// Removes the rows and keeps the widths of the columns.
    pub fn clear(&mut self) {
        self.rows.clear();
    }

    /// Whether [`Table::fit`] shortens any cell.
    pub fn is_shortened(&self) -> bool {
        let (widths, _) = self.layout(true);
        let mut cells = self.rows.iter().flat_map(|row| row.iter().zip(&widths).enumerate());
        cells.any(|(column, (cell, width))| cell.text.chars().count() > *width && self.may_shorten(column, cell))
    }

    fn share(&self, column: usize) -> usize {
        self.shares.get(column).copied().unwrap_or_default()
    }

    /// A warning or failure wraps instead, so that its cause stays readable.
    fn may_shorten(&self, column: usize, cell: &Cell) -> bool {
        !self.wraps || (self.share(column) > 0 && matches!(cell.tint, Tint::Plain | Tint::Good))
    }

    /// The widths of the columns, and the gap between them.
    fn layout(&self, headers: bool) -> (Vec<usize>, usize) {
        let mut widths = self.widths.clone();
        if headers {
            widen(&mut widths, self.headers.iter().map(|header| header.len()));
        }
        let total = |widths: &[usize], gap| widths.iter().sum::<usize>() + gap * widths.len().saturating_sub(1);
        let Some(limit) = self.limit.filter(|limit| !self.is_text && total(&widths, GAP) > *limit) else {
            return (widths, GAP);
        };
        for _ in limit..total(&widths, NARROW_GAP) {
            let Some(column) = self.column_to_narrow(&widths) else { break };
            widths[column] -= 1;
        }
        (widths, NARROW_GAP)
    }

    /// The column that can best spare a character.
    fn column_to_narrow(&self, widths: &[usize]) -> Option<usize> {
        let exceeds_header = |column: usize| widths[column] > self.headers.get(column).unwrap_or(&"").len();
        let columns = (0..widths.len()).filter(|&column| widths[column] > 1);
        if self.wraps {
            return columns.max_by_key(|&column| {
                let enough = if self.share(column) > 0 { SHORTENED_WIDTH } else { WRAPPED_WIDTH };
                let is_unprotected = self.protected_widths.get(column).is_none_or(|least| widths[column] > *least);
                (exceeds_header(column), is_unprotected, widths[column] > enough, widths[column])
            });
        }
        let elastic = columns.filter(|&column| self.share(column) > 0 && exceeds_header(column));
        elastic.max_by(|&a, &b| (widths[a] * self.share(b)).cmp(&(widths[b] * self.share(a))))
    }

    /// Pads every column but the last to its widest cell.
    pub fn render(&self, headers: bool, color: bool) -> String {
        let header = Vec::from_iter(self.headers.iter().filter(|_| headers).map(plain));
        self.render_lines(std::iter::once(&header).chain(&self.rows), headers, color)
    }

    /// Like [`Table::render`], for rows that stand below headers that were printed earlier.
    pub fn render_rows(&self, headers: bool, color: bool) -> String {
        self.render_lines(self.rows.iter(), headers, color)
    }

    fn render_lines<'a>(&self, lines: impl Iterator<Item = &'a Vec<Cell>>, headers: bool, color: bool) -> String {
        let (widths, gap) = self.layout(headers);
        let mut out = String::new();
        for line in lines.filter(|line| !line.is_empty()) {
            for cells in self.split_row(line, &widths) {
                for (column, (cell, width)) in cells.iter().zip(&widths).enumerate() {
                    out.push_str(&cell.paint(color));
                    if column + 1 < cells.len() {
                        let spaces = if self.is_text { 1 } else { width + gap - cell.text.chars().count() };
                        out.extend(std::iter::repeat_n(' ', spaces));
                    }
                }
                out.push('\n');
            }
        }
        match self.limit {
            Some(limit) if self.is_text && self.wraps => wrap(&out, limit),
            _ => out,
        }
    }

    /// The lines that a row takes, with no cell wider than its column.
    fn split_row(&self, row: &[Cell], widths: &[usize]) -> Vec<Vec<Cell>> {
        let mut lines: Vec<Vec<Cell>> = Vec::new();
        for (column, (cell, &width)) in row.iter().zip(widths).enumerate() {
            let parts = if self.may_shorten(column, cell) {
                vec![shorten(&cell.text, width)]
            } else {
                split_cell(&cell.text, width)
            };
            lines.resize(lines.len().max(parts.len()), Vec::new());
            for (line, text) in lines.iter_mut().zip(parts) {
                line.resize(column, Cell { text: String::new(), tint: Tint::Plain });
                line.push(Cell { text, tint: cell.tint });
            }
        }
        lines
    }
}

fn widen(widths: &mut Vec<usize>, needed: impl ExactSizeIterator<Item = usize>) {
    widths.resize(widths.len().max(needed.len()), 0);
    for (width, needed) in widths.iter_mut().zip(needed) {
        *width = (*width).max(needed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let mut table = Table::new(&["NODE", "ROOT", "LAG"]);
        table.push(vec![plain("node-a"), plain("9f3a…c1"), Cell::new("0", Tint::Good)]);
        table.push(vec![plain("b"), plain(""), plain("12")]);
        table
    }

    #[test]
    fn columns_align_by_characters() {
        let expected = "NODE     ROOT      LAG\nnode-a   9f3a…c1   0\nb        -         12\n";
        assert_eq!(table().render(true, false), expected);
    }

    #[test]
    fn colours_do_not_move_columns() {
        let expected = "node-a   9f3a…c1   \x1b[32m0\x1b[0m\nb        -         12\n";
        assert_eq!(table().render(false, true), expected);
    }

    #[test]
    fn only_columns_with_a_share_are_shortened_and_never_below_their_header() {
        let mut table = Table::new(&["HOST", "PORT", "PATH"]);
        table.push(vec![plain("abcdefghijklmnop"), plain("65535"), plain("/0123456789")]);
        table.fit(24, &[2, 0, 1]);
        assert_eq!(table.render(false, false), "abcdefghi…  65535  /0…89\n");
        assert!(table.is_shortened());
        table.fit(1, &[2, 0, 1]);
        assert_eq!(table.render(true, false), "HOST  PORT   PATH\nabc…  65535  /0…9\n");
    }

    #[test]
    fn a_terminal_wraps_a_cause_instead_of_shortening_it() {
        let mut table = Table::new(&["NAME", "MTU", "STATE"]);
        table.push(vec![plain("web"), plain("1400"), Cell::new("the Secret does not exist", Tint::Bad)]);
        table.hide(&["MTU"]);
        table.shares = vec![0, 0, 1];
        let narrow = table.for_terminal(20);
        assert_eq!(narrow.render(true, false), "NAME  STATE\nweb   the Secret\n      does not exist\n");
        assert!(!narrow.is_shortened());
        assert_eq!(table.render(false, false), "web   1400   the Secret does not exist\n");
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(plain("a\x1b[2J\nb").paint(true), "a\\u{1b}[2J\\nb");
    }
}
