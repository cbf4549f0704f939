//! The syntax of nginx configuration: words, quotes, comments and blocks. It gives no directive a meaning.

use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

/// The maximum length of a snippet, in bytes.
pub const MAX_LENGTH: usize = 64 * 1024;

/// The maximum number of blocks inside each other.
pub const MAX_DEPTH: usize = 4;

/// The maximum number of directives in a snippet.
pub const MAX_DIRECTIVES: usize = 1000;

/// One directive, such as `return 404;` or `location /a { ... }`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directive {
    /// The line of its name, from 1.
    pub line: usize,
    /// Its first word.
    pub name: String,
    /// The other words, without quotes and escapes. Those of `if` are also without the parentheses.
    pub args: Vec<String>,
    /// What is between its braces. A block of Lua code is skipped, and so is empty.
    pub block: Option<Vec<Directive>>,
}

/// Why text is not nginx configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// The line, from 1.
    pub line: usize,
    /// What is wrong there.
    pub message: String,
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.message)
    }
}

impl std::error::Error for SyntaxError {}

/// Splits a snippet into directives, as nginx does.
///
/// # Errors
/// nginx would reject the text, or it exceeds a limit.
pub fn parse(text: &str) -> Result<Vec<Directive>, SyntaxError> {
    if text.len() > MAX_LENGTH {
        return Err(error(1, format!("the snippet is longer than {MAX_LENGTH} bytes")));
    }
    Parser { chars: text.chars().peekable(), line: 1, directives: 0 }.block(0, 1)
}

fn error(line: usize, message: impl Into<String>) -> SyntaxError {
    SyntaxError { line, message: message.into() }
}

fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r' | '\n')
}

struct Parser<'a> {
    chars: Peekable<Chars<'a>>,
    line: usize,
    directives: usize,
}

impl Parser<'_> {
    fn take(&mut self) -> Option<char> {
        let c = self.chars.next();
        self.line += usize::from(c == Some('\n'));
        c
    }

    /// Skips white space and comments, and returns the character after them without taking it.
    fn upcoming(&mut self) -> Option<char> {
        loop {
            match *self.chars.peek()? {
                '#' => while self.take().is_some_and(|c| c != '\n') {},
                c if is_space(c) => _ = self.take(),
                c => return Some(c),
            }
        }
    }

    fn block(&mut self, depth: usize, opened_at: usize) -> Result<Vec<Directive>, SyntaxError> {
        if depth > MAX_DEPTH {
            return Err(error(opened_at, format!("blocks are nested more than {MAX_DEPTH} deep")));
        }
        let mut directives = Vec::new();
        loop {
            match self.upcoming() {
                None if depth == 0 => return Ok(directives),
                None => return Err(error(opened_at, "a `{` is not closed")),
                Some('}') if depth > 0 => {
                    self.take();
                    return Ok(directives);
                }
                Some(c @ ('}' | '{' | ';')) => return Err(error(self.line, format!("unexpected `{c}`"))),
                Some(_) => directives.push(self.directive(depth)?),
            }
        }
    }

    fn directive(&mut self, depth: usize) -> Result<Directive, SyntaxError> {
        let line = self.line;
        self.directives += 1;
        if self.directives > MAX_DIRECTIVES {
            return Err(error(line, format!("the snippet has more than {MAX_DIRECTIVES} directives")));
        }
        let mut directive = Directive { line, name: self.word()?, args: Vec::new(), block: None };
        loop {
            match self.upcoming() {
                None | Some('}') => return Err(error(line, "a directive does not end with `;`")),
                Some(';' | '{') => break,
                Some(_) => directive.args.push(self.word()?),
            }
        }
        if self.take() == Some('{') {
            let is_code = directive.name.ends_with("_by_lua_block");
            directive.block = Some(if is_code { self.skip_code(line)? } else { self.block(depth + 1, line)? });
        }
        if directive.name == "if" {
            strip_parentheses(&mut directive.args)
                .ok_or_else(|| error(line, "`if` needs a condition in parentheses"))?;
        }
        Ok(directive)
    }

    fn word(&mut self) -> Result<String, SyntaxError> {
        let line = self.line;
        let quote = self.chars.next_if(|c| matches!(c, '"' | '\''));
        let mut word = String::new();
        loop {
            // In `${name}`, the brace opens no block.
            let ends = |c: &char| is_space(*c) || *c == ';' || (*c == '{' && !word.ends_with('$'));
            if quote.is_none() && self.chars.peek().is_none_or(ends) {
                return Ok(word);
            }
            match self.take() {
                None => return Err(error(line, "a quote is not closed")),
                c if c == quote => break,
                Some('\\') => match self.take() {
                    Some(c @ ('"' | '\'' | '\\')) => word.push(c),
                    Some('t') => word.push('\t'),
                    Some('r') => word.push('\r'),
                    Some('n') => word.push('\n'),
                    other => word.extend(std::iter::once('\\').chain(other)),
                },
                Some(c) => word.push(c),
            }
        }
        if self.chars.peek().is_none_or(|c| is_space(*c) || matches!(c, ';' | '{' | ')')) {
            Ok(word)
        } else {
            Err(error(self.line, "a closing quote is followed by more text"))
        }
    }

    /// Skips Lua code up to the brace that closes it.
    fn skip_code(&mut self, opened_at: usize) -> Result<Vec<Directive>, SyntaxError> {
        let (mut open, mut quote) = (1_usize, None);
        while open > 0 {
            match (self.take().ok_or_else(|| error(opened_at, "a `{` is not closed"))?, quote) {
                ('\\', Some(_)) => _ = self.take(),
                (c, Some(closing)) if c == closing => quote = None,
                (_, Some(_)) => {}
                (c @ ('"' | '\''), None) => quote = Some(c),
                ('-', None) if self.chars.peek() == Some(&'-') => while self.take().is_some_and(|c| c != '\n') {},
                ('{', None) => open += 1,
                ('}', None) => open -= 1,
                _ => {}
            }
        }
        Ok(Vec::new())
    }
}

/// Each parenthesis is a word of its own or part of its neighbor.
fn strip_parentheses(args: &mut Vec<String>) -> Option<()> {
    let first = args.first_mut()?;
    *first = first.strip_prefix('(')?.to_owned();
    if first.is_empty() {
        args.remove(0);
    }
    let last = args.pop()?;
    args.extend(Some(last.strip_suffix(')')?.to_owned()).filter(|rest| !rest.is_empty()));
    (!args.is_empty()).then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        let directive = parse(text).unwrap().remove(0);
        std::iter::once(directive.name).chain(directive.args).collect()
    }

    #[test]
    fn words_are_split_as_in_nginx() {
        assert_eq!(words("a \"b; 'c'\" 'd\\'e' f#g ${h}i; # j"), ["a", "b; 'c'", "d'e", "f#g", "${h}i"]);
        assert_eq!(words("a \\.b\\;c \"\" \"\\n\";"), ["a", "\\.b\\;c", "", "\n"]);
        assert_eq!(words("if ($a ~* \\.(b|c)) {}"), ["if", "$a", "~*", "\\.(b|c)"]);
        assert_eq!(words("if ( $a = \"\"){}"), ["if", "$a", "=", ""]);
        assert_eq!(parse(" # only a comment"), Ok(Vec::new()));
    }

    #[test]
    fn blocks_keep_their_lines_and_code_is_skipped() {
        let parsed = parse("a_by_lua_block { x = {'}'} -- it's }\n}\nlocation /a {\n  deny all;\n}").unwrap();
        assert_eq!(parsed[0].block, Some(Vec::new()));
        assert_eq!((parsed[1].line, parsed[1].block.as_ref().unwrap()[0].line), (3, 4));
    }

    #[test]
    fn bad_text_is_an_error_with_its_line() {
        let (deep, many, long) = ("a {".repeat(10_000), "a;".repeat(MAX_DIRECTIVES + 1), " ".repeat(MAX_LENGTH + 1));
        for (text, expected) in [
            ("a;\nb {\nc;", "line 2: a `{` is not closed"),
            ("a;\n}", "line 2: unexpected `}`"),
            ("a;;", "line 1: unexpected `;`"),
            ("a { b }", "line 1: a directive does not end"),
            ("\na 'b;", "line 2: a quote is not closed"),
            ("a 'b'c;", "line 1: a closing quote"),
            ("if $a {}", "line 1: `if` needs"),
            (&deep, "line 1: blocks are nested"),
            (&many, "line 1: the snippet has more"),
            (&long, "line 1: the snippet is longer"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
