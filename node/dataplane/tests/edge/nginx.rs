//! The differential test: nginx, configured as ingress-nginx would configure it, and meshgate get the same requests.
//! The reference page of the annotations lists the differences that these cases avoid.

use std::fmt::Write as _;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command};

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::client::{raw, until};
use crate::serving::{Serving, serving};
use crate::snippets::{ingress, serve_instead_of};

/// The paths and annotations of an Ingress. The first of a host has the Service `a`, and the second `b`.
type Ingress = (&'static [&'static str], &'static [(&'static str, &'static str)]);

const LOCATION: &str = "configuration-snippet";
const SERVER: &str = "server-snippet";

/// The Ingresses of each host.
#[rustfmt::skip]
const HOSTS: &[&[Ingress]] = &[
    &[(&["/app(/|$)(.*)"], &[("rewrite-target", "/$2"), ("x-forwarded-prefix", "/app$1")])],
    &[(&["/app/(.*)"], &[("rewrite-target", "https://new.test/$1")])],
    &[(&["/app/(.*)"], &[("rewrite-target", "/index.php?page=$1&host=$host")])],
    &[(&["/app/(.*)"], &[("rewrite-target", "/$request_method/$1?"), ("upstream-vhost", "in.$host")])],
    &[(&["/app"], &[("rewrite-target", "/"), ("upstream-vhost", "inner.test")])],
    &[(&["/"], &[("permanent-redirect", "$scheme://www.$host/to$request_uri"), ("permanent-redirect-code", "308")])],
    &[(&["/app"], &[("temporal-redirect", "https://new.test/fixed")]), (&["/admin"], &[("x-forwarded-prefix", "/x")])],
    &[(&["/"], &[("app-root", "/start/$host")])],
    &[(&["/"], &[(LOCATION, r#"more_set_headers "X-T-A: a; 'b'" "X-T-B: $request_method $arg_q";
        more_clear_headers "X-T-Pod:"; more_set_headers -s "404 500" "X-T-Error: yes";
        more_set_headers -t text/plain "X-T-Plain: yes"; more_set_headers -t text/css "X-T-Css: yes";"#)])],
    &[(&["/"], &[(LOCATION, "more_clear_headers X-T-*; add_header X-T-Late 1; add_header X-T-Always $uri always;")])],
    &[(&["/"], &[(LOCATION, r#"add_header X-T-Outer 1; more_set_headers "X-T-More: 1"; add_header X-T-Empty $http_x_t_in;
        if ($request_uri ~* \.(css|png)) { expires 1h30m; add_header Cache-Control "public"; }
        if ($arg_q) { more_set_headers "X-T-Query: $arg_q"; }"#)])],
    &[(&["/"], &[(LOCATION, "expires -1; if ($arg_q = 1) { expires max; } if ($http_x_t_in != '') { expires off; }")])],
    &[(&["/"], &[(LOCATION, r#"proxy_set_header X-T-Set "$host$is_args$args"; proxy_set_header X-T-In "";
        proxy_hide_header X-T-Pod; add_header X-T-Was $upstream_http_x_t_pod; proxy_set_header X-T-Cookie $cookie_c;"#)])],
    &[(&["/"], &[(LOCATION, r#"more_set_input_headers "X-T-New: $scheme"; more_clear_input_headers X-T-In;"#)])],
    &[(&["/"], &[(LOCATION, r#"if ($request_method !~ ^GET$) { return 405; } if ($arg_q) { return 444; }
        if ($uri = /robots.txt) { return 200 "User-agent: *\nDisallow: /\n"; } if ($uri ~ ^/old) { return 204; }"#)])],
    &[(&["/"], &[(LOCATION, r#"set $n ""; if ($arg_q) { set $n "${n}q"; } if ($uri ~ ^/app/(?<rest>.+)) { set $n "${n}a"; }
        if ($n = qa) { return 307 /both/$rest; } default_type application/json; if ($n = a) { return 200 [1]; }"#)])],
    &[(&["/"], &[(LOCATION, "rewrite ^/app/(.*)$ /$1 break; rewrite ^/old(.*) /new$1?via=old;")])],
    &[(&["/app"], &[(LOCATION, "set $args $args&z=1; rewrite ^/app/(.*) /$1 break; limit_except GET { deny all; }")])],
    &[(&["/"], &[(SERVER, r"location ~ \.env$ { deny all; } location ~ /café { deny all; } location '/app/a b' { return 410; }")])],
    &[(&["/"], &[(LOCATION, "rewrite ^/old/(.*) /new/$1 permanent; rewrite ^/app https://b.test$request_uri? redirect;
        rewrite ^/admin$ https://b.test/?a=b; if ($uri ~ css) { rewrite ^ https://b.test$request_uri permanent; }")])],
    &[(&["/app(/|$)(.*)"], &[("rewrite-target", "/in/$2"), (LOCATION, "proxy_set_header X-T-Group $2;
        rewrite ^(/app)$ $1/ redirect; rewrite ^/app/x$ /direct break; if ($arg_q) { break; }")])],
    &[(&["/"], &[(LOCATION, "rewrite ^/old/(.*) /app/$1 last; add_header X-T-From a;")]),
      (&["Prefix /app"], &[(LOCATION, "add_header X-T-From b; proxy_set_header X-T-Uri $request_uri;")])],
    &[(&["/"], &[(LOCATION, "location = / { if ($http_x_t_in = '') { return 301 $scheme://$host/web; } }
        location /admin { deny all; } limit_except GET { deny all; }")])],
    &[(&["/"], &[(SERVER, r"location ^~ /admin { deny all; } location ~* \.CSS$ { return 410; } location = /old { return 302 /new; }
        location /app { return 200 prefix; } location ~ ^/app/x { return 200 regex; } location = /robots.txt { allow all; }")])],
    &[(&["/"], &[(SERVER, "location /ad { return 403; } location ^~ /app/ { return 404; } location ~ /x$ { return 401; }")]),
      (&["/admin", "Prefix /app/x", "Exact /old/x"], &[])],
    &[(&["/app"], &[(SERVER, "location = / { return 302 /app; } rewrite ^/old(.*) /app$1?old=1 last; rewrite ^/admin /none;")])],
    &[(&["/"], &[(SERVER, "location ^~ /app { location = /app/x { return 301 /y; } return 301 /index.php$request_uri; }
        location /old { rewrite ^/old(.*) /new$1 last; } absolute_redirect off;")])],
    &[(&["/app/(.*)", "/(.*)"], &[("use-regex", "true"), (SERVER, "location /admin { deny all; } location ^~ /old { deny all; }
        location ~ css { deny all; }")])],
    &[(&["/"], &[(SERVER, r#"add_header X-T-Server 1 always; more_set_headers "X-T-More: 1"; proxy_hide_header X-T-Pod;
        proxy_set_header X-T-Lost 1; if ($http_x_t_in ~* "VALUE") { return 403; }"#)]),
      (&["/app"], &[(LOCATION, "add_header X-T-Location 1; proxy_hide_header Cache-Control;")])],
    &[(&["/"], &[(SERVER, "deny 10.0.0.1; deny 127.0.0.0/8; allow all;")]),
      (&["/app"], &[(LOCATION, "allow 127.0.0.0/8; deny all;")]),
      (&["/old"], &[("allowlist-source-range", "127.0.0.0/8")])],
    &[(&["/"], &[(LOCATION, "sub_filter_types text/plain; sub_filter A <$request_method>; sub_filter /app ''; sub_filter '] ' x;")])],
    &[(&["/"], &[(LOCATION, "sub_filter_types *; sub_filter_once off; sub_filter /app/x 1; sub_filter /ap 2; sub_filter /app 3;
        sub_filter pp/ 4; sub_filter $host 'a\nb'; sub_filter t tt; sub_filter_last_modified on;")])],
    &[(&["/"], &[(LOCATION, "sub_filter pod none; if ($arg_q) { return 200 'a Pod, a pod'; }")])],
    &[(&["/"], &[(SERVER, "sub_filter_types text/plain; sub_filter_once off; sub_filter s S;")]),
      (&["/app"], &[(LOCATION, "sub_filter t T; sub_filter_last_modified on;")])],
    &[(&["/"], &[]), (&["/app/", "/admin/"], &[]), (&["/old/", "/old"], &[])],
    &[(&["/app/"], &[("allowlist-source-range", "10.0.0.0/8")]), (&["/@team", "/admin"], &[])],
    &[(&["/@([a-z]+)"], &[("rewrite-target", "/user/$1")])],
    &[(&["/"], &[("enable-cors", "true")]), (&["/app"], &[])],
    &[(&["/"], &[("enable-cors", "true"), ("cors-allow-origin", "https://ui.test"), ("cors-expose-headers", "X-T-Pod")]),
      (&["/app"], &[("enable-cors", "true"), ("cors-allow-origin", "https://other.test")])],
];

const PATHS: &str = "/ /app /app/ /app/x /APP/x /application /app/a.css /app/a%20b /app/caf%C3%A9/y /old /old/x /admin \
                     /admin/x /%61dmin /robots.txt /a/../admin /@team /%40team";

/// Paths whose slashes nginx decodes or merges.
const DECODED_PATHS: &str = "//admin /admin%2Fx //old/x";

/// Hosts with one of these do not get such paths: a regex that matches them as they are keeps that spelling in its
/// groups, and a spelling that selects a stricter rule gets 400.
const KEEP_SPELLING: [&str; 2] = ["rewrite-target", "deny 127."];

/// A method, a query, and header lines with any body.
const VARIANTS: [(&str, &str, &str); 11] = [
    ("GET", "", "\r\n"),
    ("GET", "?q=1&r=%2F", "\r\n"),
    ("GET", "", "X-T-In: value\r\nCookie: b=1; c=2\r\n\r\n"),
    ("GET", "", "X-Status: 404\r\n\r\n"),
    ("POST", "", "Content-Length: 0\r\n\r\n"),
    ("POST", "", "Content-Length: 3\r\n\r\na=1"),
    ("POST", "", "Transfer-Encoding: chunked\r\n\r\n3\r\na=1\r\n4\r\n&b=2\r\n0\r\n\r\n"),
    ("GET", "", "Origin: https://ui.test\r\n\r\n"),
    ("OPTIONS", "", "Origin: https://ui.test\r\nAccess-Control-Request-Method: PUT\r\n\r\n"),
    ("OPTIONS", "", "\r\n"),
    ("POST", "", "X-Elsewhere: 1\r\nContent-Length: 0\r\n\r\n"),
];

const POD_FIELDS: &str = "X-T-Pod: 1\r\nETag: \"1\"\r\nCache-Control: private\r\nContent-Type: text/plain\r\n\
    Access-Control-Allow-Origin: https://pod.test\r\nAccess-Control-Expose-Headers: X-Count\r\nConnection: close";

/// A pod that responds with its name, the target without dot segments, the headers that the cases change, and a body that
/// has a length.
async fn pod(name: &'static str) -> Serving {
    serving(move |mut stream| async move {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.ok()?);
        }
        let head = String::from_utf8(head).unwrap();
        let status = if head.to_lowercase().contains("x-status: 404") { 404 } else { 200 };
        let seen = fields(&head, &["x-t-", "host:", "x-forwarded-prefix"]);
        let length = fields(&head, &["content-length"]).pop().map_or(0, |line| line[16..].parse().unwrap());
        let mut received = vec![0; length];
        stream.read_exact(&mut received).await.ok()?;
        let (method, target) = head.split_once(' ').unwrap();
        let target = target.split(' ').next().unwrap().replace("/a/../", "/");
        let body = format!("pod {name} {target} {seen:?} {}", String::from_utf8(received).unwrap());
        let is_redirected = method == "POST" && head.to_lowercase().contains("x-elsewhere");
        let fields = match is_redirected {
            true => "X-Accel-Redirect: /admin/x?from=pod\r\nSet-Cookie: first=1\r\nConnection: close",
            false => POD_FIELDS,
        };
        let response = format!("HTTP/1.1 {status} X\r\n{fields}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await.ok()?;
        // Closing with an unread body would reset the connection.
        stream.shutdown().await.ok()?;
        stream.read_to_end(&mut Vec::new()).await.ok().map(drop)
    })
    .await
}

/// The header lines with these starts, sorted, with names in lower case. nginx decodes paths in variables.
fn fields(head: &str, starts: &[&str]) -> Vec<String> {
    let lines = head.lines().skip(1).filter_map(|line| line.split_once(": "));
    let decoded = |value: &str| value.trim().replace("%20", " ").replace("%C3%A9", "é");
    let lines = lines.map(|(name, value)| format!("{}: {}", name.to_lowercase(), decoded(value)));
    let mut lines: Vec<String> = lines.filter(|line| starts.iter().any(|start| line.starts_with(start))).collect();
    lines.sort();
    lines
}

/// The data of a chunked body that has no CRLF of its own.
fn unchunked(body: &str) -> String {
    body.split("\r\n").skip(1).step_by(2).collect()
}

/// What must agree. Each server has its own error pages, and their clocks tick between two requests.
fn summary(response: &str) -> String {
    let Some((head, body)) = response.split_once("\r\n\r\n") else { return format!("closed {response:?}") };
    let status = head.split(' ').nth(1).unwrap();
    let body = if fields(head, &["transfer-encoding"]).is_empty() { body.to_owned() } else { unchunked(body) };
    let has_content = status == "200" || body.starts_with("pod ");
    let content = has_content.then(|| (fields(head, &["content-type"]), body));
    let mut headers =
        fields(head, &["x-t-", "location", "cache-control", "etag", "access-control-", "set-cookie", "x-accel-"]);
    headers.iter_mut().for_each(|line| *line = line.replace(", ", ","));
    headers.retain(|line| has_content || !line.starts_with("x-t-plain"));
    format!("{status} {headers:?} expires={} {content:?}", fields(head, &["expires"]).len())
}

/// The directives for `enable-cors`, without the credentials beside `*` that browsers ignore.
fn cors(origin: Option<&str>, exposed: Option<&str>) -> String {
    let mut headers = vec![
        format!("Allow-Origin: {}", origin.unwrap_or("*")),
        "Allow-Methods: GET, PUT, POST, DELETE, PATCH, OPTIONS".to_owned(),
        "Allow-Headers: DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,\
         Authorization"
            .to_owned(),
        "Max-Age: 1728000".to_owned(),
    ];
    headers.extend(origin.map(|_| "Allow-Credentials: true".to_owned()));
    headers.extend(exposed.map(|names| format!("Expose-Headers: {names}")));
    let set: String = headers.iter().map(|line| format!("more_set_headers 'Access-Control-{line}';")).collect();
    let origin = origin.unwrap_or(".*");
    format!(
        "set $asked \"$request_method $http_origin\"; if ($asked ~ '^[A-Z]+ {origin}$') {{ {set} }}
         if ($asked ~ '^OPTIONS {origin}$') {{ {set} return 204; }}"
    )
}

/// The `server` block of a host.
fn server(host: &str, ingresses: &[Ingress], address: SocketAddr, pods: [SocketAddr; 2]) -> String {
    let of = |(_, annotations): &Ingress, name: &str| annotations.iter().find(|it| it.0 == name).map(|it| it.1);
    let any = |name: &str| ingresses.iter().find_map(|ingress| of(ingress, name));
    let is_regex = any("rewrite-target").or(any("use-regex")).is_some();
    let mut text = format!("server {{ listen {address}; server_name {host};\n{}\n", any(SERVER).unwrap_or_default());
    if let Some(root) = any("app-root") {
        writeln!(text, "if ($uri = /) {{ return 302 $scheme://$http_host{root}; }}").unwrap();
    }
    for (ingress, pod) in ingresses.iter().zip(pods.iter().cycle()) {
        let of = |name| of(ingress, name);
        for path in ingress.0 {
            let mut body =
                of("allowlist-source-range").map(|range| format!("allow {range}; deny all;")).unwrap_or_default();
            writeln!(body, "proxy_set_header Host \"{}\";", of("upstream-vhost").unwrap_or("$http_host")).unwrap();
            body.extend(of("enable-cors").map(|_| cors(of("cors-allow-origin"), of("cors-expose-headers"))));
            writeln!(body, "{}", of(LOCATION).unwrap_or_default()).unwrap();
            for (name, status) in [("temporal-redirect", "302"), ("permanent-redirect", "301")] {
                body.extend(
                    of(name).map(|url| format!("return {} {url};", of("permanent-redirect-code").unwrap_or(status))),
                );
            }
            if let Some(target) = of("rewrite-target") {
                writeln!(body, "rewrite \"(?i){path}\" {target} break;").unwrap();
                body.extend(
                    of("x-forwarded-prefix").map(|it| format!("proxy_set_header X-Forwarded-Prefix \"{it}\";")),
                );
            }
            let locations = match path.split_once(' ') {
                _ if is_regex => vec![format!("~* \"^{path}\"")],
                Some(("Prefix", path)) => vec![format!("{path}/"), format!("= {path}")],
                Some((_, path)) => vec![format!("= {path}")],
                None => vec![(*path).to_owned()],
            };
            for location in locations {
                writeln!(text, "location {location} {{ {body} proxy_pass http://{pod}; }}").unwrap();
            }
        }
    }
    text + "}\n"
}

/// Runs until it is dropped.
struct Nginx(Child);

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

async fn start_nginx(folder: &Path, address: SocketAddr, servers: &str) -> Nginx {
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};"));
    let config = format!(
        "load_module /usr/lib/nginx/modules/ngx_http_headers_more_filter_module.so;
         daemon off; master_process off; pid pid; error_log stderr emerg; events {{}}
         http {{ access_log off; {} root none; include /etc/nginx/mime.types; default_type text/html;
         port_in_redirect off; proxy_http_version 1.1; proxy_redirect off; {servers} }}",
        temporary.concat()
    );
    std::fs::write(folder.join("nginx.conf"), config).unwrap();
    let started =
        Command::new("/usr/sbin/nginx").arg("-p").arg(folder).args(["-c", "nginx.conf", "-e", "stderr"]).spawn();
    let mut nginx = Nginx(started.expect("nginx is installed"));
    until("nginx listens", || {
        assert!(nginx.0.try_wait().unwrap().is_none(), "nginx rejected its configuration");
        std::net::TcpStream::connect(address).is_ok()
    })
    .await;
    nginx
}

#[tokio::test]
#[ignore = "needs nginx with the headers-more module"]
async fn nginx_and_meshgate_agree_on_paths_bodies_cors_and_snippets() {
    let (a, b) = (pod("a").await, pod("b").await);
    let theirs = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let (mut objects, mut servers) = (Vec::new(), String::new());
    for (number, ingresses) in HOSTS.iter().enumerate() {
        let host = format!("h{number}.test");
        servers += &server(&host, ingresses, theirs, [a.address, b.address]);
        for (index, ((paths, annotations), service)) in ingresses.iter().zip(["a", "b", "a"]).enumerate() {
            objects.push(ingress(&format!("default/h{number}-{index}"), &host, paths, service, annotations));
        }
    }
    let folder = tempfile::tempdir().unwrap();
    let _nginx = start_nginx(folder.path(), theirs, &servers).await;
    let (mesh, ours) = serve_instead_of("nginx", objects, &[("a", a.address), ("b", b.address)]).await;
    let (mut sent, mut differences) = (0, Vec::new());
    for (number, ingresses) in HOSTS.iter().enumerate() {
        let text = format!("{ingresses:?}");
        let decoded = DECODED_PATHS.split(' ').filter(|_| !KEEP_SPELLING.iter().any(|it| text.contains(it)));
        // A line break in a variable splits a header in nginx, so only the host that is about it gets one.
        let decoded = decoded.chain(text.contains(".env").then_some("/.env%0A"));
        let requests = PATHS.split_whitespace().chain(decoded).flat_map(|path| VARIANTS.map(|variant| (path, variant)));
        // Snippets keep state across nginx's internal redirect, and meshgate starts again.
        let has_snippets = text.contains("snippet");
        let requests = requests.filter(|(_, (.., lines))| !(has_snippets && lines.contains("X-Elsewhere")));
        // Where no location has a pod, plain nginx looks for a file and refuses that method.
        let has_cors = text.contains("cors");
        let requests = requests.filter(|(_, (method, ..))| has_cors || *method != "OPTIONS");
        let before = differences.len();
        for (path, (method, query, lines)) in requests {
            let request =
                format!("{method} {path}{query} HTTP/1.1\r\nHost: h{number}.test\r\nConnection: close\r\n{lines}");
            let (nginx, meshgate) = (raw(theirs, request.as_bytes()).await, raw(ours, request.as_bytes()).await);
            let (nginx, meshgate) = (summary(&nginx), summary(&meshgate));
            differences
                .extend((nginx != meshgate).then(|| format!("{request:?}\n  nginx    {nginx}\n  meshgate {meshgate}")));
            sent += 1;
        }
        differences.truncate(before + 5);
    }
    assert!(differences.is_empty(), "of {sent} requests, these differ (at most 5 a host):\n{}", differences.join("\n"));
    mesh.stop().await;
}
