//! The checks of the `http_request` target for the lenient parser of rejected heads.

// Included by path, so that the targets need no instrumented build of the data plane.
#[path = "../../dataplane/src/proxy/exchange/rejected/head.rs"]
mod head;

use http::request;

use self::head::RejectedHead;

/// The parser's limit. It is lower than in a peer, so that short inputs reach it.
const MAX_TEXT: usize = 128;

/// Checks bytes as a whole head, and as the password, the query and the body of a request.
pub(crate) fn check_input(input: &[u8]) {
    check_text(&RejectedHead::of_input(input));

    let word = Vec::from_iter(input.iter().copied().filter(|byte| !byte.is_ascii_whitespace()));
    let with_password = read_between("GET http://user:", &word, "@h/p HTTP/1.1\r\n\r\n");
    assert!(matches!(with_password.as_str(), "" | "h/p"), "{with_password}");
    assert_eq!(read_between("GET /p?", &word, " HTTP/1.1\r\nHost: H.:80\r\n\r\n"), "h/p");
    assert_eq!(read_between("PUT /p HTTP/1.1\r\n\r\n", input, ""), "/p");
}

/// Checks a head that the HTTP parser has accepted.
pub(crate) fn check_parts(parts: &request::Parts) {
    let head = RejectedHead::of_parts(parts);
    assert_eq!(head.method.as_ref(), Some(&parts.method));
    check_text(&head);
}

/// The host and path of a request that has `middle` between two texts.
fn read_between(before: &str, middle: &[u8], after: &str) -> String {
    let head = RejectedHead::of_input(&[before.as_bytes(), middle, after.as_bytes()].concat());
    format!("{}{}", head.host, head.path)
}

fn check_text(head: &RejectedHead) {
    for text in [&head.host, &head.path] {
        assert!(text.len() <= MAX_TEXT && text.bytes().all(|byte| matches!(byte, b' '..=b'~')), "{text:?}");
        assert!(!text.contains(['?', '#']), "{text}");
    }
    assert!(!head.host.contains(['@', '/']), "{}", head.host);
    assert_eq!(head.host, head.host.to_ascii_lowercase());
}
