//! Reads the Secrets of a RoutePolicy: passwords, API keys and client secrets. No message contains a value.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};

use super::route_policy::Resolver;
use crate::compile::codes;
use crate::compile::objects::grants::may_use;
use crate::compile::objects::passwords;
use crate::intent::{ApiKeysPolicy, ObjectReference};
use crate::object::{BasicAuthPolicy, ObjectKind, ObjectRef, Spec};
use crate::snapshot::{ApiKeys, BasicAuth, Filter, SecretValue};

/// The most bytes that the password file of one policy, or its list of clients and key digests, may have. Both together
/// fit in a resource.
const MAX_CREDENTIAL_BYTES: usize = 640 * 1024;

const INVALID_SECRET: &str = "InvalidSecretRef";

impl<'a> Resolver<'a> {
    /// Looks up a Secret, and closes the policy if it is not permitted or missing.
    fn secret(&mut self, field: &str, reference: &ObjectReference) -> Option<(ObjectRef, &'a Spec)> {
        let (objects, own) = (&self.inputs.world.objects, &self.meta.object);
        let namespace = reference.namespace.as_deref().unwrap_or(&own.namespace);
        let name = ObjectRef::new(ObjectKind::Secret, namespace, &reference.name);
        // Permission comes first, so that findings reveal nothing about the other namespace.
        if let Err(message) = may_use(objects, own, (name.kind, namespace, &reference.name)) {
            self.close(codes::ROUTE_POLICY_SECRET, &format!("{field}.namespace"), "RefNotPermitted", &message);
            return None;
        }
        let Some(secret) = objects.named(&name) else {
            self.unusable(field, &format!("{name} does not exist or is invalid; create it or correct the name"));
            return None;
        };
        Some((name, &secret.spec))
    }

    fn unusable(&mut self, field: &str, message: &str) {
        self.close(codes::ROUTE_POLICY_SECRET, &format!("{field}.name"), INVALID_SECRET, message);
    }

    /// The values of a Secret that holds neither certificates nor password hashes.
    fn values(
        &mut self,
        field: &str,
        reference: &ObjectReference,
    ) -> Option<(ObjectRef, &'a BTreeMap<String, SecretValue>)> {
        let (name, spec) = self.secret(field, reference)?;
        let Spec::OpaqueSecret(values) = spec else {
            let message = format!("{name} holds certificates, password hashes or the key auth; use a separate Secret");
            self.unusable(field, &message);
            return None;
        };
        Some((name, values))
    }

    pub(super) fn basic_auth(&mut self, auth: &BasicAuthPolicy) -> Option<Filter> {
        let field = "spec.basicAuth.secretRef";
        let (name, spec) = self.secret(field, &auth.secret)?;
        let key = auth.key.as_deref();
        let Some(users) = password_file(spec, key) else {
            let key = key.unwrap_or("auth");
            self.unusable(field, &format!("{name} has no password hashes; put an htpasswd file under its key {key}"));
            return None;
        };
        let file = plain(users);
        if file.len() > MAX_CREDENTIAL_BYTES {
            self.unusable(field, &format!("{name} has more than {} KiB; remove users", MAX_CREDENTIAL_BYTES >> 10));
            return None;
        }
        self.output.findings.extend(passwords::findings(&self.meta.object, field, &name, file));
        Some(Filter::BasicAuth(BasicAuth { realm: auth.realm.clone(), users: users.clone(), any_of: None }))
    }

    pub(super) fn api_keys(&mut self, keys: &ApiKeysPolicy) -> Option<Filter> {
        let (mut clients, mut is_complete) = (BTreeMap::<String, &str>::new(), true);
        for (index, reference) in keys.secrets.iter().enumerate() {
            let field = format!("spec.apiKeys.secretRefs[{index}]");
            let Some((name, values)) = self.values(&field, reference) else {
                is_complete = false;
                continue;
            };
            for (client, key) in values {
                // A key that was read from a file usually ends with a line break.
                let key = plain(key).trim_ascii();
                let problem = if key.is_empty() {
                    "is empty".to_owned()
                } else if key.iter().any(u8::is_ascii_control) {
                    "has a line break or another control character".to_owned()
                } else if client.is_empty() || !client.bytes().all(|byte| byte.is_ascii_graphic() && byte != b':') {
                    "has a name that cannot be sent in a header".to_owned()
                } else {
                    match *clients.entry(sha256(key)).or_insert(client) {
                        owner if owner == client => continue,
                        owner => format!("is the same as that of {owner:?}"),
                    }
                };
                let message = format!("the key of client {client:?} in {name} {problem}, so that entry is ignored");
                self.output.findings.push(codes::API_KEY_IGNORED.at(&self.meta.object, &field, message));
            }
        }
        let lines: String = clients.iter().map(|(digest, client)| format!("{client}:{digest}\n")).collect();
        if lines.len() > MAX_CREDENTIAL_BYTES {
            let message = format!(
                "the names and digests of {} keys need more than {} KiB; remove keys",
                clients.len(),
                MAX_CREDENTIAL_BYTES >> 10
            );
            self.close(codes::ROUTE_POLICY_SECRET, "spec.apiKeys.secretRefs", INVALID_SECRET, &message);
            return None;
        }
        let (from, client_header) = (keys.from.clone(), keys.client_header.clone());
        let digests = SecretValue::Plain(lines.into_bytes());
        is_complete.then(|| Filter::ApiKeys(Arc::new(ApiKeys { from, digests, client_header })))
    }

    /// The value of `key` in a Secret.
    pub(super) fn entry(&mut self, field: &str, reference: &ObjectReference, key: &str) -> Option<&'a [u8]> {
        let (name, values) = self.values(field, reference)?;
        let value = values.get(key).map(|value| plain(value).trim_ascii()).filter(|value| !value.is_empty());
        if value.is_none() {
            let message = format!("{name} has no value under the key {key}; add it or correct the key");
            self.close(codes::ROUTE_POLICY_SECRET, &format!("{field}.key"), INVALID_SECRET, &message);
        }
        value
    }
}

/// The htpasswd file of a Secret. Without a `key`, the keys that other gateways use count too.
fn password_file<'s>(secret: &'s Spec, key: Option<&str>) -> Option<&'s SecretValue> {
    match (secret, key) {
        (Spec::Passwords(users), None | Some("auth")) => Some(users),
        (Spec::OpaqueSecret(values), Some(key)) => values.get(key),
        (Spec::OpaqueSecret(values), None) => values.get(".htpasswd").or_else(|| values.get("users")),
        _ => None,
    }
}

/// The bytes of a declared value. Values are encrypted only after compilation.
fn plain(value: &SecretValue) -> &[u8] {
    match value {
        SecretValue::Plain(bytes) => bytes,
        SecretValue::Sealed(_) => &[],
    }
}

fn sha256(bytes: &[u8]) -> String {
    let digest = digest(&SHA256, bytes);
    let digits = digest.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}
