//! What one rule of an Ingress does besides its filters.

use crate::snapshot::{AppProtocol, CookieFormat, IngressBehavior, Inherited, Kind, PathMatch, Rule};

const HAS_CANARY: u8 = 1;
const IS_DIRECTORY: u8 = 1 << 1;
const IS_UNLOGGED: u8 = 1 << 2;
const INHERITS_IDLE_TIMEOUT: u8 = 1 << 3;
const INHERITS_SEND_TIMEOUT: u8 = 1 << 4;
const INHERITS_BALANCING: u8 = 1 << 5;

/// The part of an [`IngressBehavior`] that concerns one rule. Every rule of a table has one, so its flags share a byte.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct IngressRule {
    flags: u8,
    pub(super) request_buffering: Option<bool>,
    pub(super) cookie: CookieFormat,
    pub(super) protocol: Option<AppProtocol>,
}

impl IngressRule {
    /// `number` is the index of the rule in its route.
    pub(super) fn new(route: Kind, rule: &Rule, number: usize, behavior: &IngressBehavior) -> Self {
        let is_directory =
            |path: &PathMatch| matches!(path, PathMatch::Prefix(it) if behavior.directories.contains(it));
        let flags = [
            (HAS_CANARY, route == Kind::Ingress && rule.backends.len() == 2),
            (IS_DIRECTORY, rule.matches.iter().any(|it| is_directory(&it.path))),
            (IS_UNLOGGED, behavior.is_unlogged),
            (INHERITS_IDLE_TIMEOUT, behavior.inherited.idle_timeout),
            (INHERITS_SEND_TIMEOUT, behavior.inherited.send_timeout),
            (INHERITS_BALANCING, behavior.inherited.balancing),
        ];
        IngressRule {
            flags: flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).sum(),
            request_buffering: behavior.request_buffering,
            cookie: behavior.cookie,
            protocol: behavior.protocol_of(number),
        }
    }

    /// Whether its second backend is a canary.
    pub(super) fn has_canary(self) -> bool {
        self.flags & HAS_CANARY != 0
    }

    /// Whether a request that lacks only the last slash of its prefix is redirected.
    pub(crate) fn is_directory(self) -> bool {
        self.flags & IS_DIRECTORY != 0
    }

    /// Whether its Ingress has `enable-access-log: "false"`.
    pub(super) fn is_unlogged(self) -> bool {
        self.flags & IS_UNLOGGED != 0
    }

    /// The settings that its Ingress does not set itself.
    pub(super) fn inherited(self) -> Inherited {
        Inherited {
            idle_timeout: self.flags & INHERITS_IDLE_TIMEOUT != 0,
            send_timeout: self.flags & INHERITS_SEND_TIMEOUT != 0,
            balancing: self.flags & INHERITS_BALANCING != 0,
        }
    }
}
