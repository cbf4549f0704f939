//! The filter pipeline: one list says which code enforces each filter, and in which order.
//!
//! A filter is a function `async fn(&Config, &mut FilteredRequest) -> Result<(), LocalReply>`. That is its request phase:
//! it may change the request head, wait, or end the request with a local reply. To act on the request body or on the
//! response, it registers a hook on [`FilteredRequest::hooks`]. A rule without filters allocates nothing.
//!
//! Filters run in the order of the list below, not in the order in which a route declares them. The list also has the
//! steps that no single filter configures. Each is an `async fn(&mut FilteredRequest) -> Result<(), LocalReply>` that
//! returns at once if it does not apply.

mod api_keys;
mod backend;
mod basic_auth;
mod block;
mod body_size;
mod client_certificate;
mod client_ranges;
mod compress;
mod cors;
mod default_headers;
mod direct_response;
mod external_auth;
mod headers;
mod hooks;
mod ingress_headers;
mod jwt;
mod limits;
mod mirror;
pub(crate) mod oidc;
mod policies;
mod rate_limit;
mod redirect;
mod request;
mod response_rewrite;
mod rewrite;
mod rules;
mod unrouted;
mod upstream;

use http::Response;
use meshgate_core::session::SessionToken;
use meshgate_core::snapshot::Filter;

use super::exchange::response_body::ResponseBody;
use super::local_reply::{self, LocalReply};

use backend::Choice;
pub(super) use policies::{apply_settings, run_listener_filter};
pub(super) use request::{FilteredRequest, Routed};
pub(super) use rules::{Planned, steer};
pub(super) use unrouted::reject;
pub(super) use upstream::describe_error;

/// Generates one function for each part of the pipeline and for each stage, and [`stage_of`]. A part lists, in order:
///
/// - `module::step();`, which runs once.
/// - `run(lists) as Stage { Variant => function, };`, which runs the stage on each of those lists of filters.
/// - `run(lists);`, which runs an earlier stage on other lists.
macro_rules! pipeline {
    ($($(#[$doc:meta])* $visibility:vis fn $part:ident {
        $($name:ident $(::$step:ident())? $(($($list:ident),+))?
            $(as $stage:ident { $($variant:ident => $enforce:path,)+ })?;)+
    })+) => {
        /// A group of filters that run together.
        #[derive(PartialEq, Eq)]
        enum Stage {
            $($($($stage,)?)+)+
        }

        /// The match has no wildcard arm, so a filter that the list lacks does not compile.
        #[allow(unreachable_patterns, reason = "a filter may have two entries in its stage")]
        fn stage_of(filter: &Filter) -> Stage {
            match filter {
                $($($($(Filter::$variant(_))|+ => Stage::$stage,)?)+)+
            }
        }

        $(
            $(#[$doc])*
            $visibility async fn $part(request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
                $(
                    $($name::$step(request).await?;)?
                    $($($name(request.$list(), request).await?;)+)?
                )+
                Ok(())
            }

            $($(
                async fn $name<'a>(filters: &'a [Filter], request: &mut FilteredRequest<'a>) -> Result<(), LocalReply> {
                    $(for filter in filters {
                        if let Filter::$variant(config) = filter {
                            $enforce(config, request).await?;
                        }
                    })+
                    Ok(())
                }
            )?)+
        )+
    };
}

pipeline! {
    /// Runs what comes before AuthorizationPolicies.
    pub(super) fn before_authorization {
        default_headers::request_id();
        // These come first, so that their response hooks run last and see every response.
        run_entry(gateway) as Entry {
            Compress => compress::apply,
            ResponseDefaults => default_headers::on_response,
            Block => block::apply,
        };
        policies::apply_settings();
        run_entry(rule);
        client_certificate::before_all();
        // A CORS preflight carries no credentials, and so must come before every other access check.
        run_preflight(rule) as Preflight {
            ErrorPages => upstream::error_pages,
            Cors => cors::apply,
        };
    }

    /// Runs what comes between AuthorizationPolicies and the choice of a backend.
    pub(super) fn after_authorization {
        ingress_headers::set();
        self::admit();
    }

    /// Decides whether the request goes to a backend at all. An authentication subrequest starts here.
    fn admit {
        policies::restrict();
        // Redirects come before the rule's own access filters, as in ingress-nginx, so no password is asked for without TLS.
        run_redirect(rule) as Redirect {
            Rules => rules::apply,
            Redirect => redirect::apply,
        };
        rules::check_client();
        // The cheap checks come first. Each policy and each listener filter runs this stage too.
        run_access(rule) as Access {
            ClientCertificate => client_certificate::apply,
            Limits => limits::apply,
            Clients => client_ranges::apply,
            RateLimit => rate_limit::before_authentication,
            BodySize => body_size::apply,
            BasicAuth => basic_auth::apply,
            ApiKeys => api_keys::apply,
            Jwt => jwt::apply,
            Oidc => oidc::apply,
            ExternalAuth => external_auth::apply,
            RateLimit => rate_limit::after_authentication,
            DirectResponse => direct_response::remember,
        };
        headers::remove_consumed();
        direct_response::send();
    }

    /// Changes the request and its response, once a backend is chosen.
    fn transform {
        run_redirect(backend);
        run_preflight(backend);
        run_access(backend);
        run_transform(gateway, settings, rule) as Transform {
            Balancing => upstream::balancing,
            Failover => upstream::failover,
            ResponseRewrite => response_rewrite::apply,
            Fallback => upstream::fallback,
            RequestDefaults => default_headers::on_request,
            RequestHeaders => headers::on_request,
            Rewrite => rewrite::apply,
            Mirror => mirror::apply,
            ResponseHeaders => headers::on_response,
        };
        rules::transform();
        run_transform(backend);
    }
}

/// Chooses one of the rule's backends and runs the remaining filters: afterwards the head is what the pod will get.
pub(super) async fn prepare<'a>(
    request: &mut FilteredRequest<'a>,
    session: Option<&SessionToken>,
) -> Result<Choice<'a>, LocalReply> {
    let logins = &request.routed.connection.logins;
    let choice = backend::choose(&request.routed.view.table, request.routed.matched.action, (session, logins))?;
    request.uses_fallback = !std::ptr::eq(choice.target, &choice.backend.target);
    // A backend's own filters apply to the requests that would go to it (HTTPBackendRef.filters).
    request.of_backend = &choice.backend.filters;
    // A backend's only access filter is the standard `ExternalAuth`, and a restriction that is not enforced denies.
    let is_enforced = |filter: &Filter| match filter {
        Filter::ExternalAuth(auth) => auth.options.standard.is_some(),
        other => !other.is_guard() && stage_of(other) != Stage::Access,
    };
    if !request.of_backend.iter().all(is_enforced) {
        return Err(local_reply::RULE_BROKEN);
    }
    transform(request).await?;
    request.finish_head()?;
    Ok(choice)
}

/// Runs the response phases on the response to the client.
pub(super) fn finish(
    request: &mut FilteredRequest<'_>,
    mut response: Response<ResponseBody>,
) -> Response<ResponseBody> {
    request.hooks.response(&mut response);
    rules::finish(request, &mut response);
    request.hooks.encode(&mut response);
    response
}
