//! Removes credentials from free text, such as logs and error messages, for which there can be no allow-list.

use std::borrow::Cow;

use regex::{Captures, Regex};
use serde_json::Value;

/// Stands for what was removed.
pub(super) const REDACTED: &str = "[redacted]";

/// Findings whose messages come from a parser of YAML or of regular expressions, which can repeat its input unquoted.
const OPAQUE_FINDINGS: [&str; 2] = ["MG0002", "MG0304"];
/// Words in the name of a field, variable or header whose value is a credential.
const SENSITIVE: &str =
    "pass(?:word|wd|phrase)|token|secret|credentials?|authorization|cookie|(?:api|access|private)[-_]?key";
/// Log fields and maps after which a quoted string is a name, not a value.
const BEFORE_NAME: [&str; 9] =
    ["code=", "node=", "origin=", "gateway=", "listener=", "annotations[", "labels[", "data[", "resource "];
/// Letters and digits in a row that are taken for a token.
const TOKEN_LENGTH: usize = 20;

/// The patterns of credentials.
pub(super) struct Redactor {
    pem: Regex,
    url: Regex,
    quoted: Regex,
    /// What follows the first group is removed.
    assignments: Regex,
    long_word: Regex,
    sensitive: Regex,
}

impl Redactor {
    pub fn new() -> Result<Self, regex::Error> {
        let assignments = [
            format!(r"((?i-u:{SENSITIVE})[A-Za-z0-9_-]*(?:=|: ?)).*"),
            r"((?i-u:bearer) |Basic )\S+".to_owned(),
            // A query string, a password before a host, and a password hash.
            r"(\?)[^\s=]+=\S*".to_owned(),
            r"(^|\s)[^\s:/@]+:[^\s/@]+@[A-Za-z0-9.-]+\.\S*".to_owned(),
            r"(\$(?:2[aby]|apr1|[156])\$|\{SHA\})\S+".to_owned(),
        ];
        Ok(Self {
            // A block without an end goes on to the end of the text.
            pem: Regex::new(r"(?s)-----BEGIN .*?(?:-----END [A-Z0-9 ]*-----|\z)")?,
            // The user information ends at the last `@`, because a password can contain any character.
            url: Regex::new(r"://(\S*@)?([A-Za-z0-9.\[\]:_-]*)(\S*)")?,
            // Text in backticks is not escaped, so it ends at the last one. An open quote goes on to the end.
            quoted: Regex::new(r#"(?s)\\".*|"(?:[^"\\]|\\.)*"?|`.*`|`.*|(?:^|[\s=(:])'.*'"#)?,
            assignments: Regex::new(&assignments.join("|"))?,
            long_word: Regex::new(&format!(r"eyJ[A-Za-z0-9_.-]{{10,}}|[A-Za-z0-9+/_-]{{{TOKEN_LENGTH},}}=*"))?,
            sensitive: Regex::new(&format!("(?i-u:{SENSITIVE})"))?,
        })
    }

    /// Whether the message of a finding with this code must be left out.
    pub fn is_opaque(&self, code: &str) -> bool {
        OPAQUE_FINDINGS.contains(&code)
    }

    /// Removes PEM blocks, and all of a URL but its scheme and host. Some services have a token in the path.
    pub fn without_urls_and_pem(&self, text: &str) -> String {
        if !text.contains("://") && !text.contains("-----") {
            return text.to_owned();
        }
        let text = self.pem.replace_all(text, REDACTED);
        let url = |found: &Captures<'_>| {
            let (host, rest) = (&found[2], &found[3]);
            let is_punctuation = rest.chars().all(|c| "/\"',;)".contains(c));
            // If the `@` comes after the start of a path or query, what follows it is not certain to be a host.
            match found.get(1).map(|user| user.as_str().contains(['/', '?', '#'])) {
                Some(true) => format!("://{REDACTED}"),
                _ if is_punctuation => format!("://{host}{rest}"),
                _ => format!("://{host}/{REDACTED}"),
            }
        };
        self.url.replace_all(&text, url).into_owned()
    }

    /// Removes everything from a message that could be a credential, including the values that it quotes.
    pub fn message(&self, text: &str) -> String {
        if let Some((at, code)) = OPAQUE_FINDINGS.iter().filter_map(|code| Some((text.find(code)?, code))).min() {
            // In a log line, the code follows the message.
            return if at == 0 { format!("{code} {REDACTED}") } else { format!("{REDACTED} {code}") };
        }
        let text = self.pem.replace_all(text, REDACTED);
        let text = self.without_urls_and_pem(&self.without_quotes(&text));
        let keep_start = |found: &Captures<'_>| {
            let start = found.iter().skip(1).flatten().next().map_or("", |start| start.as_str());
            format!("{start}{REDACTED}")
        };
        let text = self.assignments.replace_all(&text, keep_start);
        let word = |found: &Captures<'_>| if is_token(&found[0]) { REDACTED.to_owned() } else { found[0].to_owned() };
        self.long_word.replace_all(&text, word).into_owned()
    }

    fn without_quotes<'a>(&self, text: &'a str) -> Cow<'a, str> {
        self.quoted.replace_all(text, |found: &Captures<'_>| {
            let (quoted, before) = (&found[0], &text[..found.get(0).map_or(0, |all| all.start())]);
            if quoted == "\"\"" || (quoted.starts_with('"') && BEFORE_NAME.iter().any(|it| before.ends_with(it))) {
                return quoted.to_owned();
            }
            let separator = quoted.split(['"', '`', '\'', '\\']).next().unwrap_or_default();
            format!("{separator}{REDACTED}")
        })
    }

    /// Redacts a container's log, in plain text or JSON.
    pub fn log(&self, log: &str) -> String {
        let (mut kept, mut dropped) = (String::new(), 0);
        for line in self.pem.replace_all(log, REDACTED).lines() {
            // Access log lines describe users' requests. Traces and the Kubernetes client can dump what they received.
            let marks = ["\"reporter\":", "\"user_agent\":", "kube_client", " TRACE ", "\"TRACE\""];
            if marks.iter().any(|mark| line.contains(mark)) {
                dropped += 1;
                continue;
            }
            match line.starts_with('{').then(|| serde_json::from_str::<Value>(line).ok()).flatten() {
                Some(mut event) => {
                    self.event(&mut event);
                    kept += &event.to_string();
                }
                None => kept += &self.message(line),
            }
            kept.push('\n');
        }
        if dropped > 0 {
            kept += &format!("[lines of the access log or of traces that were left out: {dropped}]\n");
        }
        kept
    }

    fn event(&self, value: &mut Value) {
        match value {
            Value::Object(fields) => {
                let is_opaque = fields.get("code").and_then(Value::as_str).is_some_and(|code| self.is_opaque(code));
                for (name, value) in fields.iter_mut().filter(|(name, _)| !(is_opaque && *name == "code")) {
                    if self.sensitive.is_match(name) || (is_opaque && name == "message") {
                        *value = REDACTED.into();
                    } else {
                        self.event(value);
                    }
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.event(item)),
            Value::String(text) => *text = self.message(text),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

/// Whether a long word looks random, unlike a path or an object's name.
fn is_token(word: &str) -> bool {
    let is_random = |part: &str| part.len() >= TOKEN_LENGTH && part.bytes().any(|byte| byte.is_ascii_digit());
    let capitals = word.bytes().filter(u8::is_ascii_uppercase).count();
    let is_base64 = word.len() >= 2 * TOKEN_LENGTH && (word.len() / 4..word.len() * 3 / 4).contains(&capitals);
    word.starts_with("eyJ") || is_base64 || word.split(['/', '-', '_']).any(is_random)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_removed() {
        let redactor = Redactor::new().unwrap();
        for text in [
            "cannot reach https://user:hunter2@auth.example/check",
            "cannot reach https://user:hun/ter2@auth.example",
            "cannot reach https://auth.example/check?k=hunter2 now",
            "cannot reach https://auth.example?to=a@hunter2",
            "cannot reach https://hooks.example/services/hunter2",
            "proxy user:hunter2@proxy.example:3128 refused",
            "GET /login?pin=hunter2 failed",
            r#"value "a \" hunter2" is not allowed"#,
            r#"error="value \"hunter2\" is not allowed""#,
            r#"value "hunter2"#,
            "unknown `a ` hunter2` in line 3",
            "invalid value 'hunter2' for --flag",
            "Authorization: Custom hunter2",
            "sent bearer hunter2",
            "DB_PASSWORD=correct hunter2",
            "alice:$apr1$hunter2",
            "jwt eyJhbGciOi.hunter2.c2ln",
            "key sk_live_hunter2abcdefghijklmnop",
            "-----BEGIN PRIVATE KEY-----\\nhunter2\\n-----END PRIVATE KEY-----",
            "-----BEGIN PRIVATE KEY-----\nhunter2",
            "MIGH/AgEAMBMG/ByqGSM49/hunter2/AgEGCCqGS/M49AwEHBG0w/awIBAQQg",
            "line 3: key: hunter2 code=\"MG0002\"",
            r#"{"fields":{"message":"near hunter2","code":"MG0002"}}"#,
            r#"{"fields":{"token":"hunter2","message":"got \"hunter2\""}}"#,
            r#"{"ts":1.5,"reporter":"gateway","path":"/reset/hunter2"}"#,
            "DEBUG kube_client::client: body hunter2",
        ] {
            let redacted = redactor.log(text);
            assert!(!redacted.contains("ter2"), "{text} became {redacted}");
        }
    }

    #[test]
    fn ordinary_text_stays() {
        let redactor = Redactor::new().unwrap();
        for text in [
            "2026-01-02T03:04:05.678901Z  WARN meshgate_dataplane::proxy::upstream: the node's peer isn't up node=\"a\"",
            "Secret shop/tls does not exist code=\"MG0103\" origin=\"\"",
            "HTTPRoute/shop/cart-v2-canary and pod meshgate-reconciler-5d9c7b6f4-x2x9z at https://10.0.0.1:6443",
            "metadata.annotations[\"nginx.ingress.kubernetes.io/auth-url\"] is ignored",
        ] {
            assert_eq!(redactor.message(text), text);
        }
        assert_eq!(redactor.message("http://u:p@otel:4317/x?y=z failed"), "http://otel:4317/[redacted] failed");
    }
}
