//! Access control. Other websites can make a browser send requests to loopback, and other local processes can reach the
//! port, so a request must come from the page itself and carry the token.

use http::{Method, Request, StatusCode, header};

use crate::response::Problem;

/// The checks for one server.
pub(crate) struct Access {
    token: String,
    /// The accepted values of `Host`.
    hosts: [String; 2],
}

impl Access {
    /// Generates a token for the server on `port`.
    pub(crate) fn new(port: u16) -> Self {
        // Browsers omit the default port.
        let port = if port == 80 { String::new() } else { format!(":{port}") };
        let hosts = [format!("127.0.0.1{port}"), format!("localhost{port}")];
        Self { token: format!("{:032x}", rand::random::<u128>()), hosts }
    }

    /// The token.
    pub(crate) fn token(&self) -> &str {
        &self.token
    }

    /// Refuses other methods than GET, a foreign `Host` (DNS rebinding), and requests made by other sites.
    pub(crate) fn check(&self, request: &Request<()>) -> Result<(), Problem> {
        let forbidden = |message: &str| Err(Problem::new(StatusCode::FORBIDDEN, message));
        let values = |name: &'static str| request.headers().get_all(name).iter();
        let host = match values("host").collect::<Vec<_>>()[..] {
            [host] if request.uri().authority().is_none() => self.hosts.iter().find(|own| host == own.as_str()),
            _ => None,
        };
        let Some(host) = host else { return forbidden("the Host header is not the dashboard's address") };
        let own_origin = format!("http://{host}");
        if values("origin").any(|origin| origin != own_origin.as_str()) {
            return forbidden("the Origin header is not the dashboard's address");
        }
        // A link may lead to the page, as the file that opens the browser does. The page itself holds no data.
        let opens_page = request.uri().path() == "/" && values("sec-fetch-dest").any(|dest| dest == "document");
        if !opens_page && values("sec-fetch-site").any(|site| site != "same-origin" && site != "none") {
            return forbidden("requests from other sites are refused");
        }
        if request.method() != Method::GET {
            return Err(Problem::new(StatusCode::METHOD_NOT_ALLOWED, "the dashboard is read-only; use GET"));
        }
        Ok(())
    }

    /// Requires `Authorization: Bearer TOKEN`.
    pub(crate) fn check_token(&self, request: &Request<()>) -> Result<(), Problem> {
        let given = request.headers().get(header::AUTHORIZATION);
        match given.and_then(|value| value.as_bytes().strip_prefix(b"Bearer ")) {
            Some(token) if constant_time_eq(token, self.token.as_bytes()) => Ok(()),
            _ => Err(Problem::new(StatusCode::UNAUTHORIZED, "the token is missing or wrong; open the printed address")),
        }
    }
}

/// Compares in a time that depends only on the lengths, which are not secret.
fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |differing, (a, b)| std::hint::black_box(differing | (a ^ b))) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: (&str, &str) = ("host", "127.0.0.1:7000");

    fn request(method: &str, uri: &str, headers: &[(&str, &str)]) -> Request<()> {
        let builder = Request::builder().method(method).uri(uri);
        headers.iter().fold(builder, |builder, (name, value)| builder.header(*name, *value)).body(()).unwrap()
    }

    fn status(method: &str, uri: &str, headers: &[(&str, &str)]) -> u16 {
        Access::new(7000).check(&request(method, uri, headers)).map_or_else(|it| it.status.as_u16(), |()| 200)
    }

    #[test]
    fn only_the_own_host_and_origin_are_accepted() {
        assert_eq!(status("GET", "/", &[HOST]), 200);
        assert_eq!(status("GET", "/", &[("host", "localhost:7000"), ("origin", "http://localhost:7000")]), 200);
        for host in ["other.example:7000", "127.0.0.1", "127.0.0.1:7001", "127.0.0.1:7000.other.example"] {
            assert_eq!(status("GET", "/", &[("host", host)]), 403, "{host}");
        }
        for origin in ["null", "http://other.example", "http://127.0.0.1:7001", "https://127.0.0.1:7000"] {
            assert_eq!(status("GET", "/", &[HOST, ("origin", origin)]), 403, "{origin}");
        }
        assert_eq!(status("GET", "/", &[]), 403);
        assert_eq!(status("GET", "/", &[HOST, ("host", "other.example")]), 403);
        assert_eq!(status("GET", "http://other.example/", &[HOST]), 403);
        assert_eq!(status("POST", "/", &[HOST]), 405);
    }

    #[test]
    fn another_site_can_only_link_to_the_page() {
        let from = |site, dest| [HOST, ("sec-fetch-site", site), ("sec-fetch-dest", dest)];
        assert_eq!(status("GET", "/", &from("cross-site", "document")), 200);
        assert_eq!(status("GET", "/", &from("cross-site", "iframe")), 403);
        assert_eq!(status("GET", "/api/routes", &from("cross-site", "document")), 403);
        assert_eq!(status("GET", "/main.js", &from("same-site", "script")), 403);
        assert_eq!(status("GET", "/api/routes", &from("same-origin", "empty")), 200);
    }

    #[test]
    fn the_whole_token_is_required() {
        let access = Access::new(7000);
        let accepts = |token: &str| {
            access.check_token(&request("GET", "/", &[("authorization", &format!("Bearer {token}"))])).is_ok()
        };
        assert!(accepts(access.token()));
        assert!(!accepts("") && !accepts(&access.token()[..31]) && !accepts(Access::new(7000).token()));
        assert!(access.check_token(&request("GET", "/", &[])).is_err());
    }
}
