//! The filter pipeline: one list says which code enforces each filter, and in which order.
//!
//! A filter is a function `async fn(&Config, &mut FilteredRequest) -> Result<(), LocalReply>`. That is its request phase:
//! it may change the request head, wait, or end the request with a local reply. To act on the request body or on the
//! response, it registers a hook on [`FilteredRequest::hooks`]. A rule without filters allocates nothing.
//!
//! Filters run in the order of the list below, not in the order in which a route declares them. The list also has the
//! steps that no single filter configures. Each is an `async fn(&mut FilteredRequest) -> Result<(), LocalReply>` that
//! returns at once if it does not apply.

mod backend;
mod basic_auth;
mod block;
mod body_size;
mod client_certificate;
mod client_ranges;
mod compress;
mod cors;
mod default_headers;
mod external_auth;
mod headers;
mod hooks;
mod ingress_headers;
mod limits;
mod mirror;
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
pub(super) use request::{FilteredRequest, Routed};
pub(super) use rules::steer;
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
        run_entry(gateway, rule) as Entry {
            Compress => compress::apply,
            ResponseDefaults => default_headers::on_response,
            Block => block::apply,
        };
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
        // Redirects come before the access filters, as in ingress-nginx, so no password is asked for without TLS.
        run_redirect(rule) as Redirect {
            Rules => rules::apply,
            Redirect => redirect::apply,
        };
        rules::check_client();
        // The cheap checks come first.
        run_access(rule) as Access {
            ClientCertificate => client_certificate::apply,
            Limits => limits::apply,
            Clients => client_ranges::apply,
            BodySize => body_size::apply,
            BasicAuth => basic_auth::apply,
            ExternalAuth => external_auth::apply,
        };
        headers::remove_consumed();
    }

    /// Changes the request and its response, once a backend is chosen.
    fn transform {
        run_redirect(backend);
        run_preflight(backend);
        run_transform(gateway, rule) as Transform {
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
    // Access filters are not run for a backend, and a restriction that is not enforced denies.
    if request.of_backend.iter().any(|filter| filter.is_guard() || stage_of(filter) == Stage::Access) {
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
