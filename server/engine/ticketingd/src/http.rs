//! Parses HTTP requests, decides who may see `/status`, and encodes responses. A connection carries one request.

use ticketing_node::log::readable;

use crate::admin::guard::Guard;

const HEADER_BYTES_MAX: usize = 16_384;
const HEADERS_MAX: usize = 100;
/// A request with one of these headers may have come from another machine, through a proxy.
const FORWARDED: [&str; 3] = ["forwarded", "x-forwarded-for", "x-real-ip"];
const UNAUTHORIZED: &str = "401 Unauthorized";
const WRONG_METHOD: (&str, &str) = ("405 Method Not Allowed", "Use GET or HEAD.");
pub const TEXT: &str = "text/plain; charset=utf-8";

#[derive(Clone, Debug, PartialEq)]
pub enum Page {
    Health,
    Readiness,
    Metrics,
    Status(Asker),
    /// The status line and the text of an error.
    Error(&'static str, &'static str),
}

/// The parts of a request that decide whether it may see keys.
#[derive(Clone, Debug, PartialEq)]
pub struct Asker {
    pub host: Option<Vec<u8>>,
    authorization: Option<Vec<u8>>,
    is_forwarded: bool,
    is_reading: bool,
}

/// Why a request may not see `/status`.
pub struct Denial {
    pub status: &'static str,
    pub text: String,
    /// The event for the log, if this may be an attack.
    pub event: Option<&'static str>,
}

impl Asker {
    /// `guard` is None if the page is off. `is_local` says whether the request was sent to a loopback address.
    pub fn admit(&self, guard: Option<&Guard>, is_local: bool) -> Result<(), Denial> {
        let deny = |status, text: &str, event| Err(Denial { status, text: text.into(), event });
        let Some(guard) = guard else {
            let text = "In memory mode, /status is off by default, because it shows keys. To turn it on, start the \
                        server with --http-token-file or with --http-host localhost.";
            return deny("404 Not Found", text, None);
        };
        // An attacker may point a domain at this server. Requests from the attacker's page then carry that domain.
        if let Some(host) = self.host.as_ref().filter(|host| !guard.is_known_host(host)) {
            let text = format!(
                "{} in the Host header is not a name of this server. Use localhost, this machine's name or an IP \
                 address, or add the name with --http-host.",
                readable(&host[..host.len().min(200)])
            );
            return deny("421 Misdirected Request", &text, Some("http_foreign_host"));
        }
        if !self.is_reading {
            return deny(WRONG_METHOD.0, WRONG_METHOD.1, None);
        }
        match guard.admit(self.authorization.as_deref()) {
            Ok(None) if !is_local || self.is_forwarded => {
                let text = "Only this machine can see keys and clients. To allow others, such as the host of a \
                            container, start the server with --http-token-file.";
                deny("403 Forbidden", text, None)
            }
            Ok(_) => Ok(()),
            Err(_) => {
                let text =
                    "This page needs the header 'Authorization: Bearer TOKEN', with the token from --http-token-file.";
                deny(UNAUTHORIZED, text, Some("http_unauthorized"))
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    pub page: Page,
    pub wants_body: bool,
}

/// Parse the bytes that a peer has sent so far. Return None if more are needed.
pub fn parse(data: &[u8]) -> Option<Request> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Request::new(&mut headers);
    let page = match head.parse(&data[..data.len().min(HEADER_BYTES_MAX)]) {
        Ok(httparse::Status::Complete(_)) => route(&head),
        Ok(httparse::Status::Partial) if data.len() < HEADER_BYTES_MAX => return None,
        Ok(_) | Err(httparse::Error::TooManyHeaders) => {
            Page::Error("431 Request Header Fields Too Large", "The headers are too large.")
        }
        Err(_) => Page::Error("400 Bad Request", "This is not a valid HTTP request."),
    };
    Some(Request { page, wants_body: head.method != Some("HEAD") })
}

fn route(head: &httparse::Request) -> Page {
    let all = |name| head.headers.iter().filter(move |it| it.name.eq_ignore_ascii_case(name)).map(|it| it.value);
    if all("transfer-encoding").next().is_some() || all("content-length").any(|length| length != b"0") {
        return Page::Error("413 Content Too Large", "The request must not have a body.");
    }
    let is_reading = matches!(head.method, Some("GET" | "HEAD"));
    match head.path.and_then(|target| target.split('?').next()) {
        Some("/healthz" | "/readyz" | "/metrics") if !is_reading => Page::Error(WRONG_METHOD.0, WRONG_METHOD.1),
        Some("/healthz") => Page::Health,
        Some("/readyz") => Page::Readiness,
        Some("/metrics") => Page::Metrics,
        Some("/status") if all("host").count() > 1 => {
            Page::Error("400 Bad Request", "The request must have only one Host header.")
        }
        Some("/status") => Page::Status(Asker {
            host: all("host").next().map(Vec::from),
            authorization: all("authorization").next_back().map(Vec::from),
            is_forwarded: FORWARDED.into_iter().any(|name| all(name).next().is_some()),
            is_reading,
        }),
        _ => {
            let text = "This page doesn't exist. There are: /metrics /healthz /readyz /status. Only ticketing-server \
                        has the console.";
            Page::Error("404 Not Found", text)
        }
    }
}

impl Request {
    /// Return the response. A line ending is added to `text`.
    pub fn response(&self, status: &str, content_type: &str, text: &str) -> Vec<u8> {
        let challenge = if status == UNAUTHORIZED { "WWW-Authenticate: Bearer realm=\"ticketing\"\r\n" } else { "" };
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\nAllow: GET, HEAD\r\n\
             {challenge}Cache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\nConnection: close\r\n\r\n",
            text.len() + 1
        );
        if self.wants_body { format!("{head}{text}\n") } else { head }.into_bytes()
    }
}
