//! A faulty HTTP/2 backend must not harm clients (RFC 9113 8.1 and 8.2). Whatever frames it sends, the next request on
//! the client's connection gets the correct response.

use std::net::SocketAddr;

use bytes::Bytes;
use http::Method;
use meshgate_core::snapshot::AppProtocol;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::client::Client;
use crate::exchange::exchange;
use crate::h2_wire::{
    ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, MAX_FRAME, RST_STREAM, SETTINGS, block, frame, next,
};
use crate::run::{Bench, Way, compare, unknown_gaps};
use crate::serving::{Serving, serving};

/// What a client got.
#[derive(Debug, PartialEq)]
enum Got {
    /// A whole answer.
    Whole(u16, String),
    /// One that does not end.
    Broken,
}

/// What must come of an answer.
#[derive(Clone, Copy, Debug)]
enum Want {
    /// 502.
    Bad,
    /// An answer that does not end.
    Broken,
    /// Either: what was wrong came late.
    BadOrBroken,
    /// This status and body.
    Good(u16, &'static str),
}

/// Frames of an answer: kind, flags and payload.
type Frames = Vec<(u8, u8, Vec<u8>)>;

/// `POST` is asked, which nobody repeats, or `HEAD`.
type Case = (&'static str, Method, Frames, Want);

/// An answer with a body, if there is any.
fn answer(fields: &[(&str, &str)], body: &str) -> Frames {
    let fields: Vec<_> = fields.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
    let block = block(&fields);
    let mut pieces = block.chunks(MAX_FRAME).map(<[u8]>::to_vec);
    let mut frames = vec![(HEADERS, 0, pieces.next().unwrap())];
    frames.extend(pieces.map(|piece| (CONTINUATION, 0, piece)));
    frames.last_mut().unwrap().1 |= END_HEADERS;
    if body.is_empty() {
        frames[0].1 |= END_STREAM;
    } else {
        frames.push((DATA, END_STREAM, body.into()));
    }
    frames
}

/// An answer that is reset behind the first bytes of its body.
fn reset(reason: u32) -> Frames {
    let mut frames = answer(&[(":status", "200")], "some");
    frames[1].1 = 0;
    frames.push((RST_STREAM, 0, reason.to_be_bytes().to_vec()));
    frames
}

fn cases() -> Vec<Case> {
    use Want::{Bad, BadOrBroken, Broken, Good};
    let post = |name, fields: &[(&str, &str)], body, want| {
        (name, Method::POST, answer(&[&[(":status", "200")], fields].concat(), body), want)
    };
    let of = |name, status, body, want| (name, Method::POST, answer(&[(":status", status)], body), want);
    let length = |length| [("content-length", length)];
    let large = "y".repeat(70 * 1024);
    let head = answer(&[(":status", "200"), ("content-length", "4")], "body");
    vec![
        post("a length", &length("2"), "ok", Good(200, "ok")),
        post("no length", &[], "ok", Good(200, "ok")),
        post("more than the length", &length("2"), "okay", BadOrBroken),
        post("less than the length", &length("20"), "ok", BadOrBroken),
        post("a length and nothing", &length("20"), "", Bad),
        post("two lengths that differ", &[length("2"), length("3")].concat(), "ok", Bad),
        post("a length with a sign", &length("+2"), "ok", Bad),
        post("connection", &[("connection", "close")], "ok", Bad),
        post("transfer-encoding", &[("transfer-encoding", "chunked")], "2\r\nok\r\n0\r\n\r\n", Bad),
        post("a head of 70 KiB", &[("x", &large)], "ok", Bad),
        post("1000 fields", &[("x", "y"); 1000], "ok", Bad),
        // As who translates gRPC to JSON answers.
        post("a status of gRPC and a body", &[("grpc-status", "0")], "{}", Good(200, "{}")),
        post("the same with a length", &[("grpc-status", "0"), ("content-length", "2")], "{}", Good(200, "{}")),
        of("a status that is no number", "abc", "ok", Bad),
        of("a status of two digits", "20", "ok", Bad),
        of("a body of a 204", "204", "body", Good(204, "")),
        of("a body of a 304", "304", "body", Good(304, "")),
        ("a body for HEAD", Method::HEAD, head, Good(200, "")),
        ("a reset half way", Method::POST, reset(8), Broken),
        ("a reset half way without an error", Method::POST, reset(0), Broken),
    ]
}

/// Answers `GET` with `clean`, all else with the case.
async fn start_pod(case: Frames) -> Serving {
    serving(move |stream| serve(stream, case.clone())).await
}

async fn serve(mut stream: TcpStream, case: Frames) -> std::io::Result<()> {
    stream.read_exact(&mut [0; 24]).await?;
    stream.write_all(&frame(SETTINGS, 0, 0, &[])).await?;
    loop {
        let (kind, flags, id, payload) = next(&mut stream).await?;
        if kind == SETTINGS && flags & ACK == 0 {
            stream.write_all(&frame(SETTINGS, ACK, 0, &[])).await?;
        } else if kind == HEADERS {
            // The method stands first, and GET has a number (RFC 7541 A).
            let is_get = payload.first() == Some(&0x82);
            let frames = if is_get { answer(&[(":status", "200")], "clean") } else { case.clone() };
            let frames = frames.iter().flat_map(|(kind, flags, payload)| frame(*kind, *flags, id, payload));
            stream.write_all(&frames.collect::<Vec<_>>()).await?;
        }
    }
}

/// Asks over HTTP/1.1, and once more on the same connection, if it goes on.
async fn ask_h1(address: SocketAddr, method: &Method) -> Result<Got, String> {
    let request = format!("{method} /ok/first HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n");
    let outcome = exchange(address, request.as_bytes(), method == Method::HEAD, false).await;
    let text = |body: &[u8]| String::from_utf8_lossy(body).into_owned();
    match outcome.answers.as_slice() {
        [] if outcome.closed => Ok(Got::Broken),
        [first, next] if next.status == 200 && next.body == b"clean" && outcome.rest.is_empty() => {
            Ok(Got::Whole(first.status, text(&first.body)))
        }
        _ => Err(format!("{outcome:?}")),
    }
}

/// Asks over HTTP/2, and once more on the same connection, which goes on in any case.
async fn ask_h2(address: SocketAddr, method: &Method) -> Result<Got, String> {
    let mut client = Client::h2(address).await;
    let first = client.send(method.clone(), "http://a/ok/first", &[], Bytes::new()).await;
    let next = client.send(Method::GET, "http://a/ok/next", &[], Bytes::new()).await;
    match next {
        Ok(next) if next.status == 200 && next.text() == "clean" => {}
        next => return Err(format!("{first:?}, then {next:?}")),
    }
    Ok(first.map_or(Got::Broken, |first| Got::Whole(first.status.as_u16(), first.text())))
}

fn judge(want: Want, got: Result<Got, String>) -> Result<(), String> {
    let got = got?;
    let (bad, broken) = (matches!(got, Got::Whole(502, _)), got == Got::Broken);
    let held = match want {
        Want::Bad => bad,
        Want::Broken => broken,
        Want::BadOrBroken => bad || broken,
        Want::Good(status, body) => got == Got::Whole(status, body.to_owned()),
    };
    if held { Ok(()) } else { Err(format!("{got:?}")) }
}

/// Runs all cases, to backends of the edge's node or through the real tunnel.
async fn try_all(way: Way) -> Vec<String> {
    let mut all = Vec::new();
    for (name, method, frames, want) in cases() {
        all.push((name, method, want, start_pod(frames).await));
    }
    let node = (way == Way::Tunnel).then_some("n2");
    let mut bench = Bench::start(way, &all.iter().map(|(.., pod)| pod.address).collect::<Vec<_>>()).await;
    let mut wrong = Vec::new();
    for (name, method, want, pod) in all {
        bench.mesh.resources.service("a", AppProtocol::H2c, &[(pod.address, node)]);
        bench.mesh.apply().await;
        let h1 = judge(want, ask_h1(bench.address, &method).await).map_err(|wrong| format!("HTTP/1.1: {wrong}"));
        let h2 = judge(want, ask_h2(bench.address, &method).await).map_err(|wrong| format!("HTTP/2: {wrong}"));
        wrong.extend([h1, h2].into_iter().filter_map(|result| compare("response_h2", name, way, result)));
    }
    bench.end().await;
    wrong
}

#[tokio::test]
async fn what_a_backend_says_in_frames_reaches_only_who_asked() {
    let mut wrong = try_all(Way::Direct).await;
    wrong.extend(try_all(Way::Tunnel).await);
    let names: Vec<&str> = cases().iter().map(|(name, ..)| *name).collect();
    wrong.extend(unknown_gaps("response_h2", &names));
    assert!(wrong.is_empty(), "{} are wrong:\n{}", wrong.len(), wrong.join("\n"));
}
