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
}

pub(super) fn encode(behavior: &IngressBehavior) -> BehaviorMessage {
    BehaviorMessage {
        request_buffering: behavior.request_buffering,
        omits_same_site: behavior.cookie.omits_same_site,
        has_expires: behavior.cookie.has_expires,
        directories: behavior.directories.clone(),
    }
}

pub(super) fn decode(message: BehaviorMessage) -> IngressBehavior {
    let mut behavior = IngressBehavior::default();
    behavior.request_buffering = message.request_buffering;
    behavior.cookie.omits_same_site = message.omits_same_site;
    behavior.cookie.has_expires = message.has_expires;
    behavior.directories = message.directories;
    behavior
}
