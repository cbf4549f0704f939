//! Error pages, balancing, failover, response rewriting and mirrored requests to messages and back.

use std::time::Duration;

use meshgate_core::snapshot::{
    BackendTarget, Balancing, ErrorBackend, ErrorPages, Failover, FailoverConditions, MirrorRequest, ResponseRewrite,
};
use meshgate_core::template::Template;
use meshgate_proto::snapshot as pb;

pub(super) mod encode {
    use super::*;
    use crate::resource::value::{nanos, service_ref_to_proto};

    pub(in crate::resource) fn error_pages(errors: &ErrorPages) -> pb::ErrorPages {
        let codes = errors.codes.iter().copied().map(u32::from).collect();
        pb::ErrorPages { codes, intercept: errors.intercept, pages: Some(error_backend(&errors.pages)) }
    }

    pub(in crate::resource) fn error_backend(to: &ErrorBackend) -> pb::ErrorBackend {
        let service = match &to.target {
            BackendTarget::Service { service, port } => Some(service_ref_to_proto(service, *port)),
            BackendTarget::External(_) | BackendTarget::Invalid { .. } => None,
        };
        pb::ErrorBackend { service, service_name: to.service_name.clone(), service_port: to.service_port.clone() }
    }

    pub(in crate::resource) fn balancing(how: &Balancing) -> pb::Balancing {
        match how {
            Balancing::LeastLoaded => pb::Balancing::default(),
            Balancing::RoundRobin => pb::Balancing { round_robin: true, ..pb::Balancing::default() },
            Balancing::Hash { key, subset } => {
                pb::Balancing { round_robin: false, hash_key: Some(key.to_string()), subset: *subset }
            }
        }
    }

    pub(in crate::resource) fn failover(Failover { on, tries, within }: &Failover) -> pb::Failover {
        pb::Failover {
            error: on.error,
            timeout: on.timeout,
            invalid_response: on.invalid_response,
            codes: on.codes.iter().copied().map(u32::from).collect(),
            non_idempotent: on.non_idempotent,
            tries: *tries,
            within_ns: nanos(*within),
        }
    }

    pub(in crate::resource) fn response_rewrite(rewrite: &ResponseRewrite) -> pb::ResponseRewrite {
        fn pair<T: ToString>((from, to): &(T, T)) -> pb::Replacement {
            pb::Replacement { from: from.to_string(), to: to.to_string() }
        }
        pb::ResponseRewrite {
            redirect: rewrite.redirect.as_ref().map(pair),
            cookie_domain: rewrite.cookie_domain.as_ref().map(pair),
            cookie_path: rewrite.cookie_path.as_ref().map(pair),
        }
    }

    pub(in crate::resource) fn mirror_request(request: &MirrorRequest) -> pb::MirrorRequest {
        pb::MirrorRequest { host: request.host.to_string(), target: request.target.to_string(), body: request.body }
    }
}

pub(super) mod decode {
    use super::*;
    use crate::resource::value::{Decoded, all, malformed, service_ref, status};

    pub(in crate::resource) fn error_pages(message: pb::ErrorPages) -> Decoded<Box<ErrorPages>> {
        let pages = *error_backend(message.pages.unwrap_or_default())?;
        Ok(Box::new(ErrorPages { codes: all(message.codes, status)?, intercept: message.intercept, pages }))
    }

    pub(in crate::resource) fn error_backend(message: pb::ErrorBackend) -> Decoded<Box<ErrorBackend>> {
        let target = message.service.map(service_ref).transpose()?.unwrap_or_else(ErrorBackend::no_target);
        Ok(Box::new(ErrorBackend { target, service_name: message.service_name, service_port: message.service_port }))
    }

    pub(in crate::resource) fn balancing(message: &pb::Balancing) -> Decoded<Balancing> {
        Ok(match &message.hash_key {
            Some(key) => Balancing::Hash { key: template(key)?, subset: message.subset },
            None if message.round_robin => Balancing::RoundRobin,
            None => Balancing::LeastLoaded,
        })
    }

    pub(in crate::resource) fn failover(message: pb::Failover) -> Decoded<Failover> {
        let pb::Failover { error, timeout, invalid_response, codes, non_idempotent, tries, within_ns } = message;
        let on = FailoverConditions { error, timeout, invalid_response, codes: all(codes, status)?, non_idempotent };
        Ok(Failover { on, tries, within: Duration::from_nanos(within_ns) })
    }

    pub(in crate::resource) fn response_rewrite(message: pb::ResponseRewrite) -> Decoded<Box<ResponseRewrite>> {
        let texts = |pair: pb::Replacement| (pair.from, pair.to);
        let templates = |pair: pb::Replacement| -> Decoded<_> { Ok((template(&pair.from)?, template(&pair.to)?)) };
        Ok(Box::new(ResponseRewrite {
            redirect: message.redirect.map(templates).transpose()?,
            cookie_domain: message.cookie_domain.map(texts),
            cookie_path: message.cookie_path.map(texts),
        }))
    }

    pub(in crate::resource) fn mirror_request(message: pb::MirrorRequest) -> Decoded<Box<MirrorRequest>> {
        let (host, target) = (template(&message.host)?, template(&message.target)?);
        Ok(Box::new(MirrorRequest { host, target, body: message.body }))
    }

    fn template(text: &str) -> Decoded<Template> {
        Template::parse(text).map_err(|_| malformed("a template is invalid"))
    }
}
