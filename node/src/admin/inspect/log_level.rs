//! `SetLogLevel`: changes what the peers log, for a while.

use std::time::Duration;

use futures_util::StreamExt;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_proto::admin::logs_server::Logs;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::telemetry::{configured_log_filter, set_log_level};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tonic::{Request, Response, Status};
use tracing::{Level, warn};

use super::{InspectService, NODE_LOG_LEVEL, Reply, by_node, encode};

/// The longest time for a temporary level: one day. A level that somebody forgets must not fill the disk for good.
const MAX_SECONDS: u32 = 86_400;

/// A level that replaces the configured filter until a time.
#[derive(Clone, Copy)]
struct Temporary {
    level: Level,
    until: Instant,
}

/// What a request asks for.
enum Change {
    Keep,
    Reset,
    Set(Temporary),
}

impl Change {
    fn of(request: &pb::SetLogLevelRequest) -> Result<Self, String> {
        let level = match request.level.as_str() {
            "" => return Ok(Change::Keep),
            "reset" => return Ok(Change::Reset),
            // No quieter level is offered, or any member of the mesh could keep the others from logging what it does.
            "info" => Level::INFO,
            "debug" => Level::DEBUG,
            "trace" => Level::TRACE,
            _ => return Err("invalid level: use info, debug, trace or reset".to_owned()),
        };
        if !(1..=MAX_SECONDS).contains(&request.seconds) {
            return Err(format!("invalid duration: use 1 to {MAX_SECONDS} seconds"));
        }
        Ok(Change::Set(Temporary { level, until: Instant::now() + Duration::from_secs(request.seconds.into()) }))
    }
}

/// The temporary log level of this process.
#[derive(Default)]
pub(super) struct LogLevel(watch::Sender<Option<Temporary>>);

impl LogLevel {
    /// Applies the request of the peer `asker`, and describes the result.
    pub(super) fn apply(&self, asker: &NodeName, request: &pb::SetLogLevelRequest) -> Result<pb::LogLevel, String> {
        let configured = configured_log_filter().ok_or("the program that embeds this peer has its own log")?;
        match Change::of(request)? {
            Change::Keep => {}
            Change::Reset => self.end_if(|_| true),
            Change::Set(temporary) => self.0.send_modify(|current| {
                set_log_level(Some(temporary.level));
                warn!(
                    "an operator on node {asker} sets the log level to {} for {} s",
                    temporary.level, request.seconds
                );
                *current = Some(temporary);
            }),
        }
        let mut described = pb::LogLevel::default();
        configured.clone_into(&mut described.configured);
        let current = *self.0.borrow();
        if let Some(Temporary { level, until }) = current {
            described.level = level.as_str().to_ascii_lowercase();
            let left = until.saturating_duration_since(Instant::now()).as_millis().div_ceil(1_000);
            described.seconds_left = u32::try_from(left).unwrap_or(u32::MAX);
        }
        Ok(described)
    }

    fn end_if(&self, is_over: fn(&mut Temporary) -> bool) {
        self.0.send_if_modified(|current| {
            let ended = current.take_if(is_over).is_some();
            if ended {
                warn!("the temporary log level has ended");
                set_log_level(None);
            }
            ended
        });
    }

    /// Ends each level when its time is over, until the process ends.
    pub(super) async fn expire(&self, drain: Drain) {
        let mut changes = self.0.subscribe();
        loop {
            let until = changes.borrow_and_update().map(|temporary| temporary.until);
            tokio::select! {
                () = sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() => {
                    self.end_if(|temporary| temporary.until <= Instant::now());
                }
                _ = changes.changed() => {}
                () = drain.reached(Phase::Cut) => return,
            }
        }
    }
}

#[tonic::async_trait]
impl Logs for InspectService {
    async fn set_log_level(&self, request: Request<pb::SetLogLevelRequest>) -> Reply<pb::SetLogLevelResponse> {
        let (fan_out, request) = (self.for_request(&request).fan_out, request.into_inner());
        Change::of(&request).map_err(Status::invalid_argument)?;
        let mut nodes = self.state.nodes();
        nodes.retain(|node| request.node.is_empty() || *node.0 == *request.node);
        if nodes.is_empty() {
            return Err(Status::invalid_argument("invalid node: no peer has this name; `meshctl peers` lists them"));
        }
        let mut reports = fan_out.ask_each::<pb::LogLevel>(nodes, NODE_LOG_LEVEL, encode(&request));
        let mut response = pb::SetLogLevelResponse::default();
        while let Some((node, report)) = reports.next().await {
            match report {
                Ok(mut level) => {
                    level.node = node.to_string();
                    response.levels.push(level);
                }
                Err(error) => response.missing.push(error.of(&node)),
            }
        }
        response.levels.sort_by(|a, b| a.node.cmp(&b.node));
        response.missing = by_node(response.missing);
        Ok(Response::new(response))
    }
}
