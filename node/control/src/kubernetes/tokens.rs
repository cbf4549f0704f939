//! Authenticates joining nodes by their service account tokens, with a TokenReview.

use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, UserInfo};
use kube::api::PostParams;
use kube::{Api, Client};
use meshgate_identity::NodeName;

/// The audience of gateways' tokens.
pub const AUDIENCE: &str = "meshgate";
/// The gateways' service account.
pub const SERVICE_ACCOUNT: &str = "meshgate-gateway";
/// The user info key for the node on which a token's pod runs (Kubernetes 1.30 and later).
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";
/// The key for the UID that this node's Node had when the token was issued.
const NODE_UID: &str = "authentication.kubernetes.io/node-uid";

/// Why a token did not identify a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenError {
    /// The token was rejected, for this reason.
    Refused(String),
    /// The API server could not review the token.
    Unavailable(String),
}

/// The node that a gateway's token names.
///
/// # Errors
/// The token is not a gateway's, or the request fails.
pub async fn node_of(client: &Client, namespace: &str, token: &str) -> Result<NodeName, TokenError> {
    Ok(review(client, namespace, token).await?.0)
}

/// Also returns the UID of the Node, if the token has it. The API server does not check that the Node still exists.
pub(super) async fn review(
    client: &Client,
    namespace: &str,
    token: &str,
) -> Result<(NodeName, Option<String>), TokenError> {
    let spec = TokenReviewSpec { token: Some(token.to_owned()), audiences: Some(vec![AUDIENCE.to_owned()]) };
    let review = TokenReview { spec, ..TokenReview::default() };
    let asked = Api::<TokenReview>::all(client.clone()).create(&PostParams::default(), &review).await;
    let status = match asked {
        Ok(review) => review.status.unwrap_or_default(),
        Err(kube::Error::Api(status)) if status.code == 403 => {
            let why = format!("the reconciler may not review tokens (RBAC: tokenreviews, create): {}", status.message);
            return Err(TokenError::Unavailable(why));
        }
        Err(error) => return Err(TokenError::Unavailable(format!("the API server did not review the token: {error}"))),
    };
    if status.authenticated != Some(true) {
        let why = status.error.unwrap_or_else(|| "it is invalid, or its pod no longer exists".to_owned());
        return Err(TokenError::Refused(format!("the token, for audience `{AUDIENCE}`: {why}")));
    }
    if !status.audiences.unwrap_or_default().iter().any(|audience| audience == AUDIENCE) {
        return Err(TokenError::Refused(format!("the token is not for audience `{AUDIENCE}`")));
    }
    let user = status.user.unwrap_or_default();
    let node = named(&user, namespace).map_err(TokenError::Refused)?;
    Ok((node, user.extra.and_then(|mut extra| extra.remove(NODE_UID)?.pop())))
}

fn named(user: &UserInfo, namespace: &str) -> Result<NodeName, String> {
    let expected = format!("system:serviceaccount:{namespace}:{SERVICE_ACCOUNT}");
    let name = user.username.as_deref().unwrap_or_default();
    if name != expected {
        return Err(format!("the token belongs to {name:?}; only {expected:?} may join"));
    }
    let nodes = user.extra.as_ref().and_then(|extra| extra.get(NODE_NAME)).map(Vec::as_slice).unwrap_or_default();
    match nodes {
        [node] if !node.is_empty() => Ok(NodeName::from(node.as_str())),
        _ => Err(format!("the token does not name its node ({NODE_NAME}); Kubernetes 1.30 or later is required")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str, nodes: &[&str]) -> UserInfo {
        let nodes = nodes.iter().map(|node| (*node).to_owned()).collect();
        let extra = Some([(NODE_NAME.to_owned(), nodes)].into());
        UserInfo { username: Some(name.to_owned()), extra, ..UserInfo::default() }
    }

    #[test]
    fn only_a_gateways_token_names_a_node() {
        let gateway = "system:serviceaccount:meshgate-system:meshgate-gateway";
        assert_eq!(named(&user(gateway, &["n1"]), "meshgate-system"), Ok("n1".into()));
        for (wrong, why) in [
            (user("system:serviceaccount:other:meshgate-gateway", &["n1"]), "may join"),
            (user("system:serviceaccount:meshgate-system:default", &["n1"]), "may join"),
            (user(gateway, &[]), "node"),
            (user(gateway, &["n1", "n2"]), "node"),
            (user(gateway, &[""]), "node"),
            (UserInfo::default(), "may join"),
        ] {
            let reason = named(&wrong, "meshgate-system").unwrap_err();
            assert!(reason.contains(why), "{reason}");
        }
    }
}
