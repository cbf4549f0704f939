//! The tracing settings of a Gateway to messages and back.

use meshgate_core::snapshot::{AttributeSource, Tracing};
use meshgate_proto::snapshot as pb;
use pb::span_attribute::Source;

use super::filter;
use super::value::{Decoded, header_name, secret, secret_to_proto};

pub(super) fn encode(tracing: &Tracing) -> pb::Tracing {
    let fraction = |(numerator, denominator)| pb::Fraction { numerator, denominator };
    let attribute = |(name, source): &(String, AttributeSource)| pb::SpanAttribute {
        name: name.clone(),
        source: Some(match source {
            AttributeSource::Header(name) => Source::Header(name.to_string()),
            AttributeSource::Literal(text) => Source::Literal(text.clone()),
            AttributeSource::Attribute(name) => Source::Attribute(name.clone()),
        }),
    };
    pb::Tracing {
        enabled: tracing.enabled,
        collector: tracing.collector.as_ref().map(filter::encode::target),
        collector_headers: tracing.collector_headers.as_ref().map(secret_to_proto),
        sampling: tracing.sampling.map(fraction),
        parent_based: tracing.parent_based,
        parent_sampling: tracing.parent_sampling.map(fraction),
        service_name: tracing.service_name.clone(),
        span_name: tracing.span_name.clone(),
        attributes: tracing.attributes.iter().map(attribute).collect(),
    }
}

pub(super) fn decode(message: pb::Tracing) -> Decoded<Tracing> {
    let fraction = |pb::Fraction { numerator, denominator }| (numerator, denominator);
    let attribute = |pb::SpanAttribute { name, source }| {
        let source = match source? {
            Source::Header(name) => AttributeSource::Header(header_name(&name).ok()?),
            Source::Literal(text) => AttributeSource::Literal(text),
            Source::Attribute(name) => AttributeSource::Attribute(name),
        };
        Some((name, source))
    };
    Ok(Tracing {
        enabled: message.enabled,
        collector: message.collector.map(filter::decode::target).transpose()?,
        collector_headers: message.collector_headers.as_ref().map(secret),
        sampling: message.sampling.map(fraction),
        parent_based: message.parent_based,
        parent_sampling: message.parent_sampling.map(fraction),
        service_name: message.service_name,
        span_name: message.span_name,
        attributes: message.attributes.into_iter().filter_map(attribute).collect(),
    })
}
