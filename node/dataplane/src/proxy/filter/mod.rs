//! The filter pipeline: one list says which code enforces each filter, and in which order.
//!
//! A filter is a function `async fn(&Config, &mut FilteredRequest) -> Result<(), LocalReply>`. That is its request phase:
//! it may change the request head, wait, or end the request with a local reply. To act on the request body or on the
//! response, it registers a hook on [`FilteredRequest::hooks`]. A rule without filters allocates nothing.
//!
//! Filters run in the order of the list below, not in the order in which a route declares them.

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
mod limits;
mod mirror;
mod redirect;
mod request;
mod response_rewrite;
mod rewrite;
pub(super) mod rules;
mod upstream;

use meshgate_core::session::SessionToken;
use meshgate_core::snapshot::{Filter, Kind};

use super::local_reply::{self, LocalReply};

use backend::Choice;
pub(super) use request::{FilteredRequest, Routed};
pub(super) use upstream::describe_error;

/// Generates one function for each stage, which runs that stage's filters in the listed order, and [`stage_of`].
macro_rules! pipeline {
    ($($(#[$doc:meta])* $stage:ident as $run:ident { $($variant:ident => $enforce:path,)+ })+) => {
        /// A part of the pipeline.
        #[derive(PartialEq, Eq)]
        enum Stage {
            $($(#[$doc])* $stage,)+
        }

        /// The match has no wildcard arm, so a filter that the list lacks does not compile.
        fn stage_of(filter: &Filter) -> Stage {
            match filter {
                $($(Filter::$variant(_))|+ => Stage::$stage,)+
            }
        }

        $(
            $(#[$doc])*
            async fn $run<'a>(filters: &'a [Filter], request: &mut FilteredRequest<'a>) -> Result<(), LocalReply> {
                $(for filter in filters {
                    if let Filter::$variant(config) = filter {
                        $enforce(config, request).await?;
                    }
                })+
                Ok(())
            }
        )+
    };
}

pipeline! {
    /// Runs first, so that its response hooks run last and see every response.
    Entry as run_entry {
        Compress => compress::apply,
        ResponseDefaults => default_headers::on_response,
        Block => block::apply,
    }
    /// Replies to CORS preflights, which carry no credentials and so must come before every access check.
    Preflight as run_preflight {
        ErrorPages => upstream::error_pages,
        Cors => cors::apply,
    }
    /// Redirects. They come before the access filters, as in ingress-nginx, so no password is asked for without TLS.
    Redirect as run_redirect {
        Rules => rules::apply,
        Redirect => redirect::apply,
    }
    /// Decides whether the client may send the request. The cheap checks come first.
    Access as run_access {
        ClientCertificate => client_certificate::apply,
        Limits => limits::apply,
        Clients => client_ranges::apply,
        BodySize => body_size::apply,
        BasicAuth => basic_auth::apply,
        ExternalAuth => external_auth::apply,
    }
    /// Changes the request and its response, once a backend is chosen.
    Transform as run_transform {
        Balancing => upstream::balancing,
        Failover => upstream::failover,
        ResponseRewrite => response_rewrite::apply,
        Fallback => upstream::fallback,
        RequestDefaults => default_headers::on_request,
        RequestHeaders => headers::on_request,
        Rewrite => rewrite::apply,
        Mirror => mirror::apply,
        ResponseHeaders => headers::on_response,
    }
}

/// Runs the filters that come before AuthorizationPolicies.
pub(super) async fn before_authorization(request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let Routed { matched, traffic, .. } = request.routed;
    if matched.route.kind == Kind::Ingress && !traffic.is_some_and(|traffic| traffic.omit_request_id) {
        default_headers::add_request_id(&mut request.parts.headers);
    }
    for filters in [request.routed.gateway_filters(), request.routed.filters()] {
        run_entry(filters, request).await?;
    }
    if request.routed.matched.action.guarded {
        client_certificate::before_all(request).await?;
    }
    run_preflight(request.routed.filters(), request).await
}

/// Runs the filters that decide whether the request goes to a backend at all.
pub(super) async fn admit(request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let filters = request.routed.filters();
    run_redirect(filters, request).await?;
    rules::check_client(request)?;
    run_access(filters, request).await?;
    request.remove_consumed_headers();
    Ok(())
}

/// Chooses one of the rule's backends and runs the remaining filters: afterwards the head is what the pod will get.
pub(super) async fn prepare<'a>(
    request: &mut FilteredRequest<'a>,
    session: Option<&SessionToken>,
) -> Result<Choice<'a>, LocalReply> {
    let matched = request.routed.matched;
    // An Ingress's rule without paths has filters, but nothing to serve.
    if matched.action.backends.is_empty() && !matched.action.broken && matched.route.kind == Kind::Ingress {
        return Err(LocalReply::rejected(http::StatusCode::NOT_FOUND, "no_route"));
    }
    let logins = &request.routed.connection.logins;
    let choice = backend::choose(&request.routed.view.table, request.routed.matched.action, (session, logins))?;
    request.uses_fallback = !std::ptr::eq(choice.target, &choice.backend.target);
    // A backend's own filters apply to the requests that would go to it (HTTPBackendRef.filters).
    let of_backend = &choice.backend.filters;
    // Access filters are not run for a backend, and a restriction that is not enforced denies.
    if of_backend.iter().any(|filter| filter.is_guard() || stage_of(filter) == Stage::Access) {
        return Err(local_reply::RULE_BROKEN);
    }
    run_redirect(of_backend, request).await?;
    run_preflight(of_backend, request).await?;
    run_transform(request.routed.gateway_filters(), request).await?;
    run_transform(request.routed.filters(), request).await?;
    rules::transform(request)?;
    run_transform(of_backend, request).await?;
    request.finish_head()?;
    Ok(choice)
}
