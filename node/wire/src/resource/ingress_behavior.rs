//! The extensions of an Ingress's route.

use meshgate_core::snapshot::IngressBehavior;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(super) struct BehaviorMessage {
    #[prost(bool, optional, tag = "1")]
    request_buffering: Option<bool>,
    #[prost(bool, tag = "2")]
    omits_same_site: bool,
    #[prost(bool, tag = "3")]
    has_expires: bool,
    #[prost(string, repeated, tag = "4")]
    directories: Vec<String>,
    #[prost(bool, tag = "5")]
    is_unlogged: bool,
    #[prost(bool, tag = "6")]
    inherits_idle_timeout: bool,
    #[prost(bool, tag = "7")]
    inherits_send_timeout: bool,
    #[prost(bool, tag = "8")]
    inherits_balancing: bool,
    #[prost(uint32, repeated, tag = "9")]
    http1_rules: Vec<u32>,
    #[prost(uint32, repeated, tag = "10")]
    http2_rules: Vec<u32>,
}

pub(super) fn encode(behavior: &IngressBehavior) -> BehaviorMessage {
    BehaviorMessage {
        request_buffering: behavior.request_buffering,
        omits_same_site: behavior.cookie.omits_same_site,
        has_expires: behavior.cookie.has_expires,
        directories: behavior.directories.clone(),
        is_unlogged: behavior.is_unlogged,
        inherits_idle_timeout: behavior.inherited.idle_timeout,
        inherits_send_timeout: behavior.inherited.send_timeout,
        inherits_balancing: behavior.inherited.balancing,
        http1_rules: behavior.http1_rules.clone(),
        http2_rules: behavior.http2_rules.clone(),
    }
}

pub(super) fn decode(message: BehaviorMessage) -> IngressBehavior {
    let mut behavior = IngressBehavior::default();
    behavior.request_buffering = message.request_buffering;
    behavior.cookie.omits_same_site = message.omits_same_site;
    behavior.cookie.has_expires = message.has_expires;
    behavior.directories = message.directories;
    behavior.is_unlogged = message.is_unlogged;
    behavior.inherited.idle_timeout = message.inherits_idle_timeout;
    behavior.inherited.send_timeout = message.inherits_send_timeout;
    behavior.inherited.balancing = message.inherits_balancing;
    behavior.http1_rules = message.http1_rules;
    behavior.http2_rules = message.http2_rules;
    behavior
}
