//! Honours the API server's `Retry-After`, whichever retry loop a request comes from.
//!
//! The refusal is returned to the caller, and the next request for the same path waits until the time has passed. Other
//! paths do not wait: one kind whose watch cache is still starting must not delay the renewal of the Lease.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{Request, Response};
use kube::Client;
use kube::client::Body;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// The longest wait, whatever the header says.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// The most paths that are remembered. Requests for further ones are spaced only by their caller's backoff.
const MAX_PATHS: usize = 4096;

/// Wraps a client so that it waits as the API server asks.
pub(super) fn honouring(client: Client) -> Client {
    let namespace = client.default_namespace().to_owned();
    let not_before = Arc::new(Mutex::new(HashMap::<String, Instant>::new()));
    let send = move |request: Request<Body>| {
        let (client, not_before) = (client.clone(), Arc::clone(&not_before));
        async move {
            let path = request.uri().path().to_owned();
            let until = not_before.lock().get(&path).copied();
            if let Some(until) = until {
                sleep_until(until).await;
            }
            let response = client.send(request).await?;
            if let Some(wait) = asked_wait(&response) {
                let (mut paths, now) = (not_before.lock(), Instant::now());
                paths.retain(|_, until| *until > now);
                if paths.len() < MAX_PATHS {
                    paths.insert(path, now + wait);
                }
            }
            kube::Result::<_>::Ok(response)
        }
    };
    Client::new(tower::service_fn(send), namespace)
}

/// The wait that a refusal asks for. The API server gives it in seconds, never as a date.
fn asked_wait(response: &Response<Body>) -> Option<Duration> {
    let value = response.headers().get(RETRY_AFTER).filter(|_| !response.status().is_success())?;
    Some(Duration::from_secs(value.to_str().ok()?.parse().ok()?).min(MAX_WAIT))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refused_path_waits_as_asked_and_others_do_not() {
        // Refuses every request, with the last segment of its path as `Retry-After`.
        let server = tower::service_fn(|request: Request<Body>| async move {
            let response = Response::builder().status(429).header(RETRY_AFTER, &request.uri().path()[1..]);
            Ok::<_, Infallible>(response.body(Body::empty()).unwrap())
        });
        let client = honouring(Client::new(server, "default"));
        let took = async |path: &str| {
            let began = Instant::now();
            let refused = client.request_text(Request::get(path).body(Vec::new()).unwrap()).await;
            assert!(matches!(&refused, Err(kube::Error::Api(status)) if status.code == 429), "{refused:?}");
            began.elapsed().as_secs()
        };
        assert_eq!([took("/2").await, took("/9999").await, took("/soon").await, took("/soon").await], [0; 4]);
        assert_eq!(took("/2?page=2").await, 2);
        assert_eq!(took("/9999").await, MAX_WAIT.as_secs() - 2);
        let excessive = Response::builder().status(503).header(RETRY_AFTER, 9999).body(Body::empty()).unwrap();
        assert_eq!(asked_wait(&excessive), Some(MAX_WAIT));
    }
}
