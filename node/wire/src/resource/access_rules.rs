//! The [`AccessRules`] of a RoutePolicy and the endpoints of a provider, as parts of [extensions](super::extensions).

use meshgate_core::snapshot::{AccessMethod, AccessRules, ClaimRule, Exemption, LoginOptions, ProviderEndpoints};
use prost::Message;

#[derive(Message)]
pub(super) struct AccessMessage {
    #[prost(message, repeated, tag = "1")]
    exemptions: Vec<ExemptionMessage>,
    #[prost(string, repeated, tag = "2")]
    any_of: Vec<String>,
    #[prost(message, repeated, tag = "3")]
    claims: Vec<ClaimMessage>,
    #[prost(message, repeated, tag = "4")]
    token_claims: Vec<ClaimMessage>,
    #[prost(string, optional, tag = "5")]
    user_header: Option<String>,
    #[prost(message, optional, tag = "6")]
    login: Option<LoginMessage>,
    #[prost(string, repeated, tag = "7")]
    plain_providers: Vec<String>,
    #[prost(bool, tag = "8")]
    has_nginx_auth: bool,
}

#[derive(Message)]
struct ExemptionMessage {
    #[prost(string, repeated, tag = "1")]
    hosts: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    methods: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    exact_paths: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    path_prefixes: Vec<String>,
}

#[derive(Message)]
struct ClaimMessage {
    #[prost(string, tag = "1")]
    claim: String,
    #[prost(string, repeated, tag = "2")]
    values: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    prefixes: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    suffixes: Vec<String>,
}

#[derive(Message)]
struct LoginMessage {
    #[prost(string, optional, tag = "1")]
    issuer: Option<String>,
    #[prost(message, optional, tag = "2")]
    endpoints: Option<EndpointsMessage>,
    #[prost(message, repeated, tag = "3")]
    parameters: Vec<ParameterMessage>,
    #[prost(bool, optional, tag = "4")]
    secret_in_body: Option<bool>,
    #[prost(string, optional, tag = "5")]
    redirect_uri: Option<String>,
    #[prost(string, optional, tag = "6")]
    logout_url: Option<String>,
    #[prost(string, optional, tag = "7")]
    id_token_header: Option<String>,
    #[prost(message, repeated, tag = "8")]
    claims: Vec<ClaimMessage>,
}

#[derive(Message)]
struct ParameterMessage {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
pub(super) struct EndpointsMessage {
    #[prost(string, optional, tag = "1")]
    authorization: Option<String>,
    #[prost(string, optional, tag = "2")]
    token: Option<String>,
    #[prost(string, optional, tag = "3")]
    user_info: Option<String>,
    #[prost(string, optional, tag = "4")]
    end_session: Option<String>,
    #[prost(string, optional, tag = "5")]
    revocation: Option<String>,
}

/// Converts in both directions between a type and a message that have the same fields.
macro_rules! same_fields {
    ($type:ident, $message:ident, $($field:ident),+) => {
        impl From<&$type> for $message {
            fn from(value: &$type) -> Self {
                $message { $($field: value.$field.clone()),+ }
            }
        }

        impl From<$message> for $type {
            fn from(message: $message) -> Self {
                let mut value = $type::default();
                $(value.$field = message.$field;)+
                value
            }
        }
    };
}

same_fields!(Exemption, ExemptionMessage, hosts, methods, exact_paths, path_prefixes);
same_fields!(ClaimRule, ClaimMessage, claim, values, prefixes, suffixes);
same_fields!(ProviderEndpoints, EndpointsMessage, authorization, token, user_info, end_session, revocation);

/// Leaves out a message without content, so that a resource without it keeps its bytes.
pub(super) fn unless_empty<M: Message>(message: M) -> Option<M> {
    Some(message).filter(|message| message.encoded_len() > 0)
}

pub(super) fn encode(access: &AccessRules) -> AccessMessage {
    let login = &access.login;
    let parameter = |(name, value): &(String, String)| ParameterMessage { name: name.clone(), value: value.clone() };
    AccessMessage {
        exemptions: access.exemptions.iter().map(Into::into).collect(),
        any_of: access.any_of.iter().map(|method| method.field().to_owned()).collect(),
        claims: access.claims.iter().map(Into::into).collect(),
        token_claims: access.token_claims.iter().map(Into::into).collect(),
        user_header: access.user_header.clone(),
        login: unless_empty(LoginMessage {
            issuer: login.issuer.clone(),
            endpoints: unless_empty((&login.endpoints).into()),
            parameters: login.parameters.iter().map(parameter).collect(),
            secret_in_body: login.secret_in_body,
            redirect_uri: login.redirect_uri.clone(),
            logout_url: login.logout_url.clone(),
            id_token_header: login.id_token_header.clone(),
            claims: login.claims.iter().map(Into::into).collect(),
        }),
        plain_providers: access.plain_providers.clone(),
        has_nginx_auth: access.has_nginx_auth,
    }
}

pub(super) fn decode(message: AccessMessage) -> AccessRules {
    let mut access = AccessRules::default();
    access.exemptions = message.exemptions.into_iter().map(Into::into).collect();
    // Without the method of a later version, there are only fewer ways in.
    access.any_of = message.any_of.iter().filter_map(|field| AccessMethod::of_field(field)).collect();
    access.claims = message.claims.into_iter().map(Into::into).collect();
    access.token_claims = message.token_claims.into_iter().map(Into::into).collect();
    access.user_header = message.user_header;
    access.login = decode_login(message.login.unwrap_or_default());
    access.plain_providers = message.plain_providers;
    access.has_nginx_auth = message.has_nginx_auth;
    access
}

fn decode_login(message: LoginMessage) -> LoginOptions {
    let mut login = LoginOptions::default();
    login.issuer = message.issuer;
    login.endpoints = message.endpoints.unwrap_or_default().into();
    login.parameters = message.parameters.into_iter().map(|parameter| (parameter.name, parameter.value)).collect();
    login.secret_in_body = message.secret_in_body;
    login.redirect_uri = message.redirect_uri;
    login.logout_url = message.logout_url;
    login.id_token_header = message.id_token_header;
    login.claims = message.claims.into_iter().map(Into::into).collect();
    login
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_survives_the_wire() {
        let text = |text: &str| Some(text.to_owned());
        let list = |text: &str| vec![text.to_owned()];
        let claims = |name: &str| {
            vec![ClaimMessage { claim: name.into(), values: list("v"), prefixes: list("p"), suffixes: list("s") }]
        };
        let endpoints = EndpointsMessage {
            authorization: text("a"),
            token: text("t"),
            user_info: text("u"),
            end_session: text("e"),
            revocation: text("r"),
        };
        let login = LoginMessage {
            issuer: text("i"),
            endpoints: Some(endpoints),
            parameters: vec![ParameterMessage { name: "n".into(), value: "v".into() }],
            secret_in_body: Some(false),
            redirect_uri: text("r"),
            logout_url: text("l"),
            id_token_header: text("h"),
            claims: claims("login"),
        };
        let exemption =
            ExemptionMessage { hosts: list("h"), methods: list("m"), exact_paths: list("e"), path_prefixes: list("p") };
        let message = AccessMessage {
            exemptions: vec![exemption],
            any_of: AccessMethod::FIELDS.iter().map(|(field, _)| (*field).to_owned()).collect(),
            claims: claims("policy"),
            token_claims: claims("token"),
            user_header: text("u"),
            login: Some(login),
            plain_providers: list("p"),
            has_nginx_auth: true,
        };
        let bytes = message.encode_to_vec();
        assert_eq!(encode(&decode(message)).encode_to_vec(), bytes);
        assert_eq!(encode(&AccessRules::default()).encoded_len(), 0);
    }
}
