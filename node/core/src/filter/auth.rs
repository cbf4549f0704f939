//! Checks the templates and headers of external authorization.

use http::header::{CONNECTION, HOST};
use http::{HeaderMap, HeaderName};

use super::modifiable;
use crate::header_name::{hyphenated, remove_respelled};
use crate::template::{Template, Variable};

/// The variables that the filter provides besides those of every template, as well as `$upstream_cookie_NAME`.
const PROVIDED: [&str; 5] = ["auth_cookie", "remote_user", "service_name", "service_port", "upstream_status"];

/// Parses a template whose variables are provided by the filter, or are among the `known` custom ones.
///
/// # Errors
/// The text is no template, or has another variable.
pub fn auth_template(text: &str, known: &[String]) -> Result<Template, String> {
    let template = Template::parse(text)?;
    for variable in template.variables() {
        if let Variable::Custom(name) = variable
            && !(PROVIDED.contains(&name.as_str()) || name.starts_with("upstream_cookie_") || known.contains(name))
        {
            let name: String = name.chars().take(64).collect();
            return Err(format!("the variable ${name} is not supported, and no snippet sets it"));
        }
    }
    Ok(template)
}

/// A header for the subrequest. Returns `None` if it only concerns the connection or the body, which is never sent.
///
/// # Errors
/// The name is invalid, or the header would change the framing.
pub fn auth_header(name: &str, value: Template) -> Result<Option<(String, Template)>, String> {
    let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| "the name of the header is invalid".to_owned())?;
    if name == HOST || modifiable(name.as_str()).is_some() {
        Ok(Some((name.as_str().to_owned(), value)))
    } else if name == CONNECTION || matches!(value.as_literal(), Some("" | "0")) {
        Ok(None)
    } else {
        Err(format!("the header {name} cannot be set"))
    }
}

/// Removes the headers that a backend could take for a protected one. CGI and PHP read both `X_User` and `X.User` as
/// `X-User`.
pub fn remove_lookalikes(headers: &mut HeaderMap, is_protected: impl Fn(&str) -> bool) {
    remove_respelled(headers, |name| is_protected(&hyphenated(name)));
}
