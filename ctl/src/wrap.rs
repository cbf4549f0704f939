//! Breaks text into lines that fit a terminal.

/// How much further than its first line the rest of a wrapped line is indented.
const HANGING_INDENT: usize = 2;

/// Wraps each line at spaces. A word that is wider than `width` stays whole, so that a URL or path can be copied.
pub fn wrap(text: &str, width: usize) -> String {
    Vec::from_iter(text.split('\n').map(|line| wrap_line(line, width))).join("\n")
}

fn wrap_line(line: &str, width: usize) -> String {
    let words = line.trim_start_matches(' ');
    let indent = line.len() - words.len();
    let mut out = " ".repeat(indent);
    let mut column = indent;
    for (index, word) in words.split_inclusive(' ').enumerate() {
        let length = visible_length(word.trim_end_matches(' '));
        if index > 0 && length > 0 && column + length > width {
            out.truncate(out.trim_end_matches(' ').len());
            column = (indent + HANGING_INDENT).min(width.saturating_sub(length));
            out.push('\n');
            out.extend(std::iter::repeat_n(' ', column));
        }
        out.push_str(word);
        column += visible_length(word);
    }
    out
}

/// The number of characters, without color codes.
fn visible_length(text: &str) -> usize {
    let codes = text.split('\x1b').skip(1).filter_map(|code| code.chars().position(|c| c == 'm'));
    text.chars().count() - codes.map(|parameters| parameters + "\x1bm".len()).sum::<usize>()
}

/// Splits a cell into lines of at most `width`: at a space if possible, otherwise after punctuation, or anywhere.
pub fn split_cell(mut text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    while let Some((end, next)) = text.char_indices().nth(width.max(1)) {
        let fitting = &text[..end];
        let space = if next == ' ' { Some(end) } else { fitting.rfind(' ') };
        let punctuation = fitting.rfind(['/', ',', ':', '.', '-']).map(|at| at + 1);
        let at = space.or(punctuation).filter(|at| *at > 1).unwrap_or(end);
        lines.push(text[..at].trim_end().to_owned());
        text = text[at..].trim_start();
    }
    lines.push(text.to_owned());
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_keep_their_indentation_and_colors_take_no_room() {
        assert_eq!(wrap("  one  two three\nfour\n", 10), "  one  two\n    three\nfour\n");
        assert_eq!(wrap("\x1b[31mone\x1b[0m two", 7), "\x1b[31mone\x1b[0m two");
        assert_eq!(wrap("see /a/long/path", 8), "see\n/a/long/path");
    }

    #[test]
    fn cells_break_at_the_best_place() {
        assert_eq!(split_cell("no such Secret", 7), ["no such", "Secret"]);
        assert_eq!(split_cell("shop/cart", 7), ["shop/", "cart"]);
        assert_eq!(split_cell("äöüäö", 2), ["äö", "üä", "ö"]);
    }
}
