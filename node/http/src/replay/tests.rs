//! Tests of replayed request bodies.

use http_body_util::{BodyExt, StreamBody};

use super::*;

fn chunks(chunks: &[usize], trailers: bool) -> impl Body<Data = Bytes, Error = BodyError> + Send + 'static {
    let mut frames: Vec<Result<Frame<Bytes>, BodyError>> =
        chunks.iter().map(|size| Ok(Frame::data(Bytes::from(vec![b'x'; *size])))).collect();
    if trailers {
        frames.push(Ok(Frame::trailers(
            [(http::header::ETAG, http::HeaderValue::from_static("t"))].into_iter().collect(),
        )));
    }
    StreamBody::new(futures_util::stream::iter(frames))
}

#[tokio::test]
async fn a_second_attempt_reads_everything_again() {
    let budget = Arc::new(AtomicUsize::new(0));
    let replay = Replay::new(chunks(&[10, 20], true), &budget);
    let mut first = replay.attempt().unwrap();
    assert_eq!(first.frame().await.unwrap().unwrap().into_data().unwrap().len(), 10);
    let second = replay.attempt().unwrap();
    assert!(first.frame().await.unwrap().is_err(), "the first attempt is over");
    let collected = second.collect().await.unwrap();
    assert_eq!(collected.trailers().unwrap().len(), 1);
    assert_eq!(collected.to_bytes().len(), 30);
    let third = replay.attempt().unwrap();
    assert_eq!(third.size_hint().exact(), None, "trailers follow");
    let third = third.collect().await.unwrap();
    assert_eq!(third.trailers().unwrap().len(), 1);
    assert_eq!(third.to_bytes().len(), 30);
    drop((first, replay));
    assert_eq!(budget.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_long_body_is_forgotten_and_read_once() {
    let budget = Arc::new(AtomicUsize::new(0));
    let replay = Replay::new(chunks(&[RETAIN_BODY, 1, 7], false), &budget);
    let first = replay.attempt().unwrap();
    assert_eq!(first.collect().await.unwrap().to_bytes().len(), RETAIN_BODY + 8);
    assert!(replay.attempt().is_none());
    assert_eq!(budget.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn what_has_arrived_is_not_kept() {
    let budget = Arc::new(AtomicUsize::new(0));
    let replay = Replay::new(chunks(&[10, 20, 30], false), &budget);
    let _ = replay.attempt().unwrap().frame().await;
    let mut second = replay.attempt().unwrap();
    replay.forget();
    assert_eq!(second.frame().await.unwrap().unwrap().into_data().unwrap().len(), 10);
    assert_eq!(second.collect().await.unwrap().to_bytes().len(), 50);
    assert_eq!(budget.load(Ordering::Relaxed), 0);
    assert!(replay.attempt().is_none());
}

#[tokio::test]
async fn there_is_no_room_past_the_limit_and_the_way_back_stays() {
    let budget = Arc::new(AtomicUsize::new(0));
    let half = RETAIN_BODY / 2 + 1 - FRAME_OVERHEAD;
    let replay = Replay::new(chunks(&[half, half, half], true), &budget);
    let mut first = replay.attempt().unwrap();
    for _ in 0..2 {
        assert!(first.has_room());
        first.frame().await.unwrap().unwrap();
    }
    assert!(!first.has_room());
    let mut second = replay.attempt().unwrap();
    assert!(second.has_room(), "what is kept may be read");
    second.frame().await.unwrap().unwrap();
    replay.forget();
    assert!(replay.attempt().is_none(), "it has arrived");
    assert_eq!(second.frame().await.unwrap().unwrap().into_data().unwrap().len(), half);
    assert_eq!(budget.load(Ordering::Relaxed), 0, "only what is unread is kept");
    let rest = second.collect().await.unwrap();
    assert_eq!(rest.trailers().unwrap().len(), 1);
    assert_eq!(rest.to_bytes().len(), half);
    assert_eq!(budget.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_body_that_grows_too_large_breaks_off() {
    let budget = Arc::new(AtomicUsize::new(0));
    let allowed = Replay::new(chunks(&[10, 20], false), &budget).at_most(Some(30));
    assert_eq!(allowed.attempt().unwrap().collect().await.unwrap().to_bytes().len(), 30);
    assert!(!allowed.is_too_large());
    let replay = Replay::new(chunks(&[10, 20, 1], false), &budget).at_most(Some(30));
    assert!(replay.attempt().unwrap().collect().await.is_err());
    assert!(replay.is_too_large() && replay.broke() && replay.attempt().is_none());
    drop((allowed, replay));
    assert_eq!(budget.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_full_budget_leaves_no_room_before_a_byte_is_read() {
    let budget = Arc::new(AtomicUsize::new(RETAIN_TOTAL));
    let replay = Replay::new(chunks(&[1], false), &budget);
    assert!(!replay.attempt().unwrap().has_room());
    let again = replay.attempt().unwrap();
    assert_eq!(again.collect().await.unwrap().to_bytes().len(), 1);
    assert!(AttemptBody::empty().has_room() && AttemptBody::empty().is_end_stream());
}
