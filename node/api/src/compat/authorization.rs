//! The released serde types of AuthorizationPolicy.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::types::lenient::{or_default, required_enum, text};
use crate::types::open_enum;

/// Declares a struct whose fields are all optional. Unknown fields are retained, because they might narrow what the
/// known ones allow.
macro_rules! part {
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub struct $name {
            $($(#[$field_doc])* pub $field: $type,)*
            /// Unknown fields.
            #[serde(flatten)]
            pub rest: BTreeMap<String, Value>,
        }
    };
}

/// An AuthorizationPolicy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthorizationPolicy {
    /// The specification.
    #[serde(deserialize_with = "or_default")]
    pub spec: AuthorizationPolicySpec,
}

part! {
    /// `spec` of an AuthorizationPolicy.
    AuthorizationPolicySpec {
        /// The pods or Gateways that the policy applies to.
        #[serde(deserialize_with = "or_default")]
        target_refs: Vec<AuthorizationTargetReference>,
        /// The action for traffic that matches a rule.
        #[serde(deserialize_with = "or_default")]
        action: AuthorizationAction,
        /// The rules, of which any one must match.
        #[serde(deserialize_with = "or_default")]
        rules: Vec<AuthorizationRule>,
    }
}

part! {
    /// `spec.targetRefs[]`.
    AuthorizationTargetReference {
        /// API group.
        group: Option<String>,
        /// Kind.
        #[serde(deserialize_with = "required_enum")]
        kind: Option<AuthorizationTargetKind>,
        /// The name, for kind `Gateway`.
        #[serde(deserialize_with = "text")]
        name: Option<String>,
        /// The label selector, for kind `Pod`.
        selector: Option<LabelSelector>,
    }
}

part! {
    /// `spec.rules[]`.
    AuthorizationRule {
        /// The allowed clients. A missing list matches any client, and an empty list matches none.
        sources: Option<Vec<AuthorizationSource>>,
        /// Conditions on the connection.
        network_attributes: Option<AuthorizationNetworkAttributes>,
        /// Conditions on the HTTP request.
        http_attributes: Option<AuthorizationHttpAttributes>,
    }
}

part! {
    /// `sources[]`.
    AuthorizationSource {
        /// Selects which of the other fields is used.
        #[serde(rename = "type", deserialize_with = "required_enum")]
        kind: Option<AuthorizationSourceType>,
        /// A service account.
        service_account: Option<AuthorizationSourceName>,
        /// A Gateway.
        gateway: Option<AuthorizationSourceName>,
    }
}

part! {
    /// A service account or a Gateway.
    AuthorizationSourceName {
        /// The namespace; defaults to the policy's.
        #[serde(deserialize_with = "text")]
        namespace: Option<String>,
        /// Its name, or `*` for all.
        #[serde(deserialize_with = "text")]
        name: Option<String>,
    }
}

part! {
    /// `networkAttributes`.
    AuthorizationNetworkAttributes {
        /// The allowed destination ports; empty allows all.
        #[serde(deserialize_with = "or_default")]
        ports: Vec<i64>,
    }
}

part! {
    /// `httpAttributes`.
    AuthorizationHttpAttributes {
        /// The allowed methods; empty allows all.
        #[serde(deserialize_with = "or_default")]
        methods: Vec<String>,
        /// The allowed paths; empty allows all.
        #[serde(deserialize_with = "or_default")]
        paths: Vec<AuthorizationPath>,
    }
}

part! {
    /// `paths[]`.
    AuthorizationPath {
        /// The match type.
        #[serde(rename = "type", deserialize_with = "or_default")]
        kind: AuthorizationPathType,
        /// The path.
        value: Option<String>,
    }
}

open_enum! {
    /// `action`.
    AuthorizationAction { ALLOW, }
}

open_enum! {
    /// `kind` of a target.
    AuthorizationTargetKind { Pod, Gateway }
}

open_enum! {
    /// `type` of a source.
    AuthorizationSourceType { ServiceAccount, Gateway }
}

open_enum! {
    /// `type` of a path.
    AuthorizationPathType { PathPrefix, Exact }
}
