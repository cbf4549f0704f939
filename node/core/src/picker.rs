//! The rules of the protocol with an InferencePool's endpoint picker: the order of its replies, the list of endpoints in
//! them, and the headers that it must leave alone.
//!
//! A request passes through the picker, and then its response does. For each, the picker gets the headers and the body.
//! It returns its changes to the headers first, and then a body in chunks of its own choice.

use std::net::SocketAddr;

use crate::header_name::{begins_alike, is_covered};
use crate::sanitize::{CERTIFICATE_HEADERS, PROXY_HEADERS};
use crate::snapshot::names_method_override;

/// The path of the gRPC call.
pub const PROCESS: &str = "/envoy.service.ext_proc.v3.ExternalProcessor/Process";

/// The header, and the key in the metadata, that lists the chosen endpoints. The protocol's other names begin with it.
pub const DESTINATION: &str = "x-gateway-destination-endpoint";

/// The most entries of that list that are read.
const MAX_CHOSEN: usize = 32;

/// Patterns for the headers that frame a message or belong to one connection.
const TRANSPORT_HEADERS: [&str; 9] = [
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-meshgate-*",
];

/// The addresses in a picker's list, in order and each once. An entry that is no `ip:port` is skipped.
pub fn chosen_addresses(list: &str) -> Vec<SocketAddr> {
    let mut chosen = Vec::new();
    for address in list.split(',').take(MAX_CHOSEN).filter_map(|entry| entry.trim().parse().ok()) {
        if !chosen.contains(&address) {
            chosen.push(address);
        }
    }
    chosen
}

/// Whether a pod could read a header as one of the protocol's own, whose names begin with [`DESTINATION`].
pub fn is_protocol_header(name: &str) -> bool {
    begins_alike(DESTINATION, name)
}

/// Whether a header frames a message or belongs to one connection.
pub fn is_transport_header(name: &str) -> bool {
    TRANSPORT_HEADERS.iter().any(|pattern| is_covered(pattern, name))
}

/// Whether a picker must not change a request header on any route, because pods trust the gateway for its value.
/// The name is in lower case.
pub fn is_reserved_request_header(name: &str) -> bool {
    let mut trusted = PROXY_HEADERS.iter().chain(&CERTIFICATE_HEADERS).chain(&["host"]);
    is_transport_header(name)
        || names_method_override(name.as_bytes())
        || trusted.any(|pattern| is_covered(pattern, name))
}

/// The passage of one request or response through the picker.
#[derive(Debug)]
pub struct Passage {
    has_body: bool,
    /// The picker has been sent all of the message.
    is_sent: bool,
    expected: Expected,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Headers,
    Body,
    Nothing,
}

impl Passage {
    /// The state once the headers are sent.
    pub fn new(has_body: bool) -> Self {
        Passage { has_body, is_sent: !has_body, expected: Expected::Headers }
    }

    /// Records that the end of the body is sent.
    pub fn send_end(&mut self) {
        self.is_sent = true;
    }

    /// Whether the picker has been sent all of the message.
    pub fn is_sent(&self) -> bool {
        self.is_sent
    }

    /// Takes the picker's reply to the headers. Returns whether that is in order.
    #[must_use]
    pub fn accept_headers(&mut self) -> bool {
        self.advance(Expected::Headers, if self.has_body { Expected::Body } else { Expected::Nothing })
    }

    /// Takes a chunk of the picker's body. Returns whether that is in order. The body must not end before the original
    /// has, or a broken response could look complete.
    #[must_use]
    pub fn accept_chunk(&mut self, is_last: bool) -> bool {
        (!is_last || self.is_sent)
            && self.advance(Expected::Body, if is_last { Expected::Nothing } else { Expected::Body })
    }

    /// Whether the picker has returned all of the message.
    pub fn is_complete(&self) -> bool {
        self.expected == Expected::Nothing
    }

    fn advance(&mut self, from: Expected, to: Expected) -> bool {
        let is_in_order = self.expected == from;
        if is_in_order {
            self.expected = to;
        }
        is_in_order
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_list_keeps_its_order_and_skips_what_is_no_address() {
        let chosen = chosen_addresses("10.0.0.2:80, [fd00::1]:81,pod.example:80,10.0.0.1,,10.0.0.2:80,10.0.0.1:80");
        assert_eq!(
            Vec::from_iter(chosen.iter().map(ToString::to_string)),
            ["10.0.0.2:80", "[fd00::1]:81", "10.0.0.1:80"]
        );
    }

    #[test]
    fn other_spellings_of_reserved_headers_are_reserved_too() {
        let reserved = ["host", "x_forwarded_for", "content_length", "client-cert", "x-http-method-override"];
        assert!(reserved.into_iter().all(is_reserved_request_header));
        assert!(!["x-request-id", "content-type", DESTINATION].into_iter().any(is_reserved_request_header));
    }

    proptest! {
        /// `S` sends the end of the body. The picker replies with `h` for headers, `c` for a chunk and `e` for the last one.
        #[test]
        fn a_message_completes_only_by_its_headers_and_then_a_whole_body(has_body: bool, events in "[Shce]{0,7}") {
            let mut passage = Passage::new(has_body);
            let is_in_order = events.chars().all(|event| match event {
                'S' => { passage.send_end(); true }
                'h' => passage.accept_headers(),
                _ => passage.accept_chunk(event == 'e'),
            });
            let replies = events.replace('S', "");
            let is_whole = match has_body {
                true => replies.strip_prefix('h').is_some_and(|body| body.trim_start_matches('c') == "e")
                    && events.find('S').is_some_and(|sent| Some(sent) < events.find('e')),
                false => replies == "h",
            };
            prop_assert_eq!(is_in_order && passage.is_complete(), is_whole);
        }
    }
}
