//! The settings of a RoutePolicy, and a Service's retry budget, to messages and back.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use meshgate_core::resource::PolicySettings;
use meshgate_core::snapshot::{
    BackendSettings, Coding, CompressionSettings, ErrorPage, HealthCheck, PageContent, RetryConstraint, RetrySettings,
    Timeouts,
};
use meshgate_proto::snapshot as pb;

use super::{filter, traffic, upstream};

pub(super) mod encode {
    use super::*;
    use crate::resource::value::nanos;

    pub(in crate::resource) fn settings(settings: &PolicySettings) -> pb::PolicySettings {
        let PolicySettings { timeouts, retry, compression, response_headers, error_pages, backend, .. } = settings;
        let codes = |codes: &Vec<u16>| pb::Statuses { codes: codes.iter().copied().map(u32::from).collect() };
        let codings = |all: &Vec<Coding>| pb::Names { names: all.iter().map(|it| it.name().to_owned()).collect() };
        pb::PolicySettings {
            request_timeout_ns: timeouts.request.map(nanos),
            backend_request_timeout_ns: timeouts.backend_request.map(nanos),
            idle_timeout_ns: timeouts.idle.map(nanos),
            send_timeout_ns: timeouts.send.map(nanos),
            retry_attempts: retry.attempts,
            retry_codes: retry.codes.as_ref().map(codes),
            retry_backoff_ns: retry.backoff.map(nanos),
            compression: compression.enabled,
            compression_codings: compression.codings.as_ref().map(codings),
            compression_min_size: compression.min_size,
            compression_types: compression.types.clone().map(|names| pb::Names { names }),
            response_headers: response_headers.iter().map(|(name, value)| header(name, value.as_ref())).collect(),
            error_pages: error_pages.iter().map(error_page).collect(),
            backend: Some(backend_settings(backend)),
        }
    }

    pub(in crate::resource) fn header(name: &HeaderName, value: Option<&HeaderValue>) -> pb::RawHeader {
        pb::RawHeader { name: name.to_string(), value: value.map(header_value) }
    }

    fn header_value(value: &HeaderValue) -> Bytes {
        Bytes::copy_from_slice(value.as_bytes())
    }

    fn statuses(ranges: &[RangeInclusive<u16>]) -> Vec<pb::StatusRange> {
        ranges.iter().map(|it| pb::StatusRange { first: (*it.start()).into(), last: (*it.end()).into() }).collect()
    }

    fn error_page(page: &ErrorPage) -> pb::ErrorPage {
        let body = |(content_type, body): &(HeaderValue, String)| pb::PageBody {
            content_type: header_value(content_type),
            body: body.clone(),
        };
        let (bodies, backend) = match &page.content {
            PageContent::Inline(bodies) => (bodies.iter().map(body).collect(), None),
            PageContent::Backend(target) => (Vec::new(), Some(filter::encode::target(target))),
        };
        pb::ErrorPage { codes: statuses(&page.codes), intercept: page.intercept, bodies, backend }
    }

    fn backend_settings(settings: &BackendSettings) -> pb::BackendSettings {
        let health_check = |check: &HealthCheck| pb::HealthCheck {
            path: check.path.clone(),
            host: check.host.clone(),
            statuses: statuses(&check.statuses),
            interval_ns: nanos(check.interval),
            timeout_ns: nanos(check.timeout),
            unhealthy_after: check.unhealthy_after,
            healthy_after: check.healthy_after,
        };
        pb::BackendSettings {
            balancing: settings.balancing.as_ref().map(upstream::encode::balancing),
            slow_start_ns: settings.slow_start.map(nanos),
            health_check: settings.health_check.as_ref().and_then(Option::as_ref).map(health_check),
            no_health_check: settings.health_check == Some(None),
            eject_after: settings.eject_after,
            eject_for_ns: settings.eject_for.map(nanos),
            max_ejected_percent: settings.max_ejected_percent,
            max_requests_per_endpoint: settings.max_requests_per_endpoint,
        }
    }

    pub(in crate::resource) fn retry_constraint(budget: &RetryConstraint) -> pb::RetryConstraint {
        pb::RetryConstraint {
            percent: budget.percent,
            interval_ns: nanos(budget.interval),
            min_retries: budget.min_retries,
            min_interval_ns: nanos(budget.min_interval),
        }
    }
}

pub(super) mod decode {
    use super::*;
    use crate::resource::value::{Decoded, all, header_name, malformed, status};

    pub(in crate::resource) fn settings(message: pb::PolicySettings) -> Decoded<PolicySettings> {
        let codings = |all: pb::Names| -> Vec<Coding> {
            all.names.iter().filter_map(|name| traffic::decode::coding(name)).collect()
        };
        let mut settings = PolicySettings::default();
        settings.timeouts = Timeouts {
            request: message.request_timeout_ns.map(Duration::from_nanos),
            backend_request: message.backend_request_timeout_ns.map(Duration::from_nanos),
            idle: message.idle_timeout_ns.map(Duration::from_nanos),
            send: message.send_timeout_ns.map(Duration::from_nanos),
        };
        settings.retry = RetrySettings {
            attempts: message.retry_attempts,
            codes: message.retry_codes.map(|statuses| all(statuses.codes, status)).transpose()?,
            backoff: message.retry_backoff_ns.map(Duration::from_nanos),
        };
        settings.compression = CompressionSettings {
            enabled: message.compression,
            codings: message.compression_codings.map(codings),
            min_size: message.compression_min_size,
            types: message.compression_types.map(|types| types.names),
        };
        settings.response_headers = all(message.response_headers, header)?;
        settings.error_pages = all(message.error_pages, error_page)?.into_iter().flatten().collect();
        settings.backend = backend_settings(message.backend.unwrap_or_default())?;
        Ok(settings)
    }

    pub(in crate::resource) fn header(message: pb::RawHeader) -> Decoded<(HeaderName, Option<HeaderValue>)> {
        Ok((header_name(&message.name)?, message.value.as_deref().map(header_value).transpose()?))
    }

    fn header_value(value: &[u8]) -> Decoded<HeaderValue> {
        HeaderValue::from_bytes(value).map_err(|_| malformed("a header value is invalid"))
    }

    fn statuses(ranges: Vec<pb::StatusRange>) -> Decoded<Vec<RangeInclusive<u16>>> {
        all(ranges, |range| Ok(status(range.first)?..=status(range.last)?))
    }

    /// `None` for a kind of page that this version does not know.
    fn error_page(message: pb::ErrorPage) -> Decoded<Option<ErrorPage>> {
        let content = match message.backend {
            Some(target) => PageContent::Backend(filter::decode::target(target)?),
            None if message.bodies.is_empty() => return Ok(None),
            None => PageContent::Inline(all(message.bodies, |it| Ok((header_value(&it.content_type)?, it.body)))?),
        };
        Ok(Some(ErrorPage { codes: statuses(message.codes)?, intercept: message.intercept, content }))
    }

    fn backend_settings(message: pb::BackendSettings) -> Decoded<BackendSettings> {
        let check = message.health_check.map(health_check).transpose()?;
        Ok(BackendSettings {
            balancing: message.balancing.as_ref().map(upstream::decode::balancing).transpose()?,
            slow_start: message.slow_start_ns.map(Duration::from_nanos),
            health_check: (check.is_some() || message.no_health_check).then_some(check),
            eject_after: message.eject_after,
            eject_for: message.eject_for_ns.map(Duration::from_nanos),
            max_ejected_percent: message.max_ejected_percent,
            max_requests_per_endpoint: message.max_requests_per_endpoint,
        })
    }

    fn health_check(message: pb::HealthCheck) -> Decoded<HealthCheck> {
        Ok(HealthCheck {
            path: message.path,
            host: message.host,
            statuses: statuses(message.statuses)?,
            interval: Duration::from_nanos(message.interval_ns),
            timeout: Duration::from_nanos(message.timeout_ns),
            unhealthy_after: message.unhealthy_after,
            healthy_after: message.healthy_after,
        })
    }

    pub(in crate::resource) fn retry_constraint(message: pb::RetryConstraint) -> RetryConstraint {
        RetryConstraint {
            percent: message.percent,
            interval: Duration::from_nanos(message.interval_ns),
            min_retries: message.min_retries,
            min_interval: Duration::from_nanos(message.min_interval_ns),
        }
    }
}
