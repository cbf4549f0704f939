//! The lines of `tap` on a terminal. The columns depend only on its width, so no event can move them.

use jiff::tz::TimeZone;

use super::{client, destination, duration, request, route, status};
use crate::output::TapEvent;
use crate::table::{Cell, plain, shorten};

const GAP: usize = 2;
/// The columns that every terminal has, each with its gap.
const FIRST_HEADERS: &str = "TIME      STATUS  DURATION  ";
/// The narrowest terminals that have the column SOURCE, and that have DESTINATION.
const WITH_SOURCE: usize = 100;
const WITH_DESTINATION: usize = 120;

/// The columns for one width of the terminal.
pub(super) struct Layout {
    /// The widths of SOURCE, ROUTE and DESTINATION with their gaps; 0 leaves a column out.
    names: [usize; 3],
    request: usize,
}

impl Layout {
    pub(super) fn new(width: usize) -> Self {
        let name = (width / 7).max("255.255.255.255".len() + GAP);
        let names = [WITH_SOURCE, 0, WITH_DESTINATION].map(|least| if width >= least { name } else { 0 });
        let used = FIRST_HEADERS.len() + names.iter().sum::<usize>();
        Layout { names, request: width.saturating_sub(used).max("REQUEST".len()) }
    }

    pub(super) fn header(&self) -> String {
        format!("{FIRST_HEADERS}{}REQUEST\n", self.name_columns(["SOURCE", "ROUTE", "DESTINATION"]))
    }

    pub(super) fn line(&self, event: &TapEvent, zone: &TimeZone, paint: impl Fn(&Cell) -> String) -> String {
        let time = event.time.map(|time| time.to_zoned(zone.clone()).strftime("%H:%M:%S").to_string());
        let status = status(event);
        let parts = [
            padded(&time.unwrap_or_default(), "00:00:00".len() + GAP),
            paint(&status),
            " ".repeat(("STATUS".len() + GAP).saturating_sub(status.paint(false).len())),
            padded(&duration(event), "DURATION".len() + GAP),
            self.name_columns([client(event).as_str(), route(event).as_str(), destination(event).as_str()]),
            request(event, self.request),
        ];
        parts.concat() + "\n"
    }

    fn name_columns(&self, names: [&str; 3]) -> String {
        let columns = names.into_iter().zip(self.names).filter(|(_, width)| *width > 0);
        let columns = columns.map(|(name, width)| match name.split_once('/') {
            // The kind says the least, and filters accept a name without it.
            Some((_, rest)) if name.len() + GAP > width => padded(rest, width),
            _ => padded(name, width),
        });
        columns.collect()
    }
}

/// Escapes a text, and makes it exactly `width` wide, with the gap.
fn padded(text: &str, width: usize) -> String {
    format!("{:width$}", shorten(&plain(text).paint(false), width - GAP))
}

#[cfg(test)]
mod tests {
    use meshgate_proto::admin as proto;

    use super::*;

    #[test]
    fn long_events_fit_keep_their_reason_and_move_no_column() {
        for width in 80..200 {
            let layout = Layout::new(width);
            for text in [String::new(), "a/b".to_owned(), "/\x1blong".repeat(99)] {
                let event = proto::TapEvent {
                    method: "POST".into(),
                    status: 431,
                    reason: "headers_too_large".into(),
                    route: text.clone(),
                    src_pod: text.clone(),
                    path: text,
                    ..proto::TapEvent::default()
                };
                let event = TapEvent::new(event, proto::TapEventDetails::default());
                let line = layout.line(&event, &TimeZone::UTC, |cell| cell.paint(false)).replace('…', "~");
                assert!(line.trim_end().len() <= width && line.ends_with("(headers_too_large)\n"), "{line}");
                assert_eq!(line.find("POST"), layout.header().find("REQUEST"), "{line}");
                assert!(!line.contains('\x1b'), "{line:?}");
            }
        }
    }
}
