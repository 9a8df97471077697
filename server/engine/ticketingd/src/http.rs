//! Parses HTTP requests, decides who may see keys or act, and encodes responses. A connection
//! carries one request.

use ticketing_node::logger::readable;

use crate::admin::guard::Guard;
use crate::admin::messages_gen::Method;
use crate::console::actions::ACTIONS_OFF;
use crate::console::assets::{self, Asset};
use crate::console::parameters::Parameters;
use crate::console::queries::View;

const HEADER_BYTES_MAX: usize = 16_384;
const HEADERS_MAX: usize = 100;
/// A request with one of these headers may have come from another machine, through a proxy.
const FORWARDED: [&str; 3] = ["forwarded", "x-forwarded-for", "x-real-ip"];
const PROBES: [&str; 2] = ["/healthz", "/readyz"];
pub const OK: &str = "200 OK";
pub const BAD_REQUEST: &str = "400 Bad Request";
const UNAUTHORIZED: &str = "401 Unauthorized";
const FORBIDDEN: &str = "403 Forbidden";
const WRONG_METHOD: (&str, &str) = ("405 Method Not Allowed", "Use GET or HEAD.");
pub const TEXT: &str = "text/plain; charset=utf-8";
pub const JSON: &str = "application/json";

#[derive(Clone, Debug, PartialEq)]
pub enum Page {
    Health,
    /// How long after its start a node waits for all its peers, in seconds.
    Readiness(u32),
    Metrics,
    Guarded(Guarded, GuardedRequest),
    /// The status line and the text of an error.
    Error(&'static str, &'static str),
    /// What is wrong with the query.
    BadQuery(String),
}

/// `/status` and the parts of the console.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Guarded {
    Status,
    Asset(&'static Asset),
    Query(View),
    Action(Method),
}

impl Guarded {
    fn at(path: &str) -> Option<Self> {
        Some(match path {
            "/status" => Guarded::Status,
            "/console/overview" => Guarded::Query(View::Overview),
            "/console/keys" => Guarded::Query(View::Keys),
            "/console/key" => Guarded::Query(View::Key),
            "/console/release" => Guarded::Action(Method::ForceRelease),
            "/console/transfer" => Guarded::Action(Method::TransferLead),
            "/console/drain" => Guarded::Action(Method::Drain),
            _ => Guarded::Asset(assets::at(path)?),
        })
    }
}

/// The parts of a request for a guarded page.
#[derive(Clone, Debug, PartialEq)]
pub struct GuardedRequest {
    pub path: String,
    pub query: String,
    pub host: Option<Vec<u8>>,
    authorization: Option<Vec<u8>>,
    is_forwarded: bool,
    is_same_origin: bool,
    has_right_method: bool,
}

/// Why a request may not have a guarded page.
pub struct Denial {
    pub status: &'static str,
    pub text: String,
    /// The event for the log, if this may be an attack.
    pub event: Option<&'static str>,
}

fn deny<T>(status: &'static str, text: &str, event: Option<&'static str>) -> Result<T, Denial> {
    Err(Denial {
        status,
        text: text.into(),
        event,
    })
}

#[derive(Default)]
pub struct Guards {
    /// Has the token and the host names. None if all guarded pages are off.
    pub pages: Option<Guard>,
    /// Has the admin secrets. None if the console is off.
    pub console: Option<Guard>,
    /// Whether a server without a token shows keys to nobody, not even to this machine.
    pub needs_token: bool,
    /// Whether other machines may send a token and see keys.
    pub allows_plaintext: bool,
}

impl Guards {
    /// Return the name of an action's secret. `is_local` says whether the request was sent to a
    /// loopback address.
    pub fn admit(
        &self,
        page: Guarded,
        request: &GuardedRequest,
        is_local: bool,
    ) -> Result<&str, Denial> {
        let Some(guard) = self
            .pages
            .as_ref()
            .filter(|_| page == Guarded::Status || self.console.is_some())
        else {
            let what = if page == Guarded::Status {
                "In memory mode, /status"
            } else {
                "The console"
            };
            let or_host = if self.needs_token {
                ""
            } else {
                " or with --http-host localhost"
            };
            let text = format!(
                "{what} is off by default, because it shows keys. To turn it on, start the \
                 server with --http-token-file{or_host}."
            );
            return deny("404 Not Found", &text, None);
        };
        // An attacker may point a domain at this server. Requests from the attacker's page then
        // carry that domain.
        if let Some(host) = &request.host
            && !guard.is_known_host(host)
        {
            let text = format!(
                "{} in the Host header is not a name of this server. Use localhost, this \
                 machine's name or an IP address, or add the name with --http-host.",
                readable(&host[..host.len().min(200)])
            );
            return deny("421 Misdirected Request", &text, Some("http_foreign_host"));
        }
        match page {
            Guarded::Action(_) if !request.has_right_method => {
                deny(WRONG_METHOD.0, "Use POST.", None)
            }
            _ if !request.has_right_method => deny(WRONG_METHOD.0, WRONG_METHOD.1, None),
            Guarded::Action(_) => self.admit_action(request, is_local),
            _ if !is_local && !self.allows_plaintext => {
                let text = "This port has no TLS, so only this machine can see keys and clients. \
                            Use a tunnel, such as: ssh -L 5228:127.0.0.1:5228 HOST. If you trust \
                            the network, start the server with --allow-plaintext on and \
                            --http-token-file.";
                deny(FORBIDDEN, text, None)
            }
            // The page has no data, and must load before it can ask for the token.
            Guarded::Asset(_) => Ok(""),
            Guarded::Status | Guarded::Query(_) => {
                self.admit_reader(guard, request, is_local).map(|()| "")
            }
        }
    }

    /// An action needs a secret even on loopback, because any page in a local browser can reach
    /// that.
    fn admit_action(&self, request: &GuardedRequest, is_local: bool) -> Result<&str, Denial> {
        if !is_local {
            let text = "Actions from other machines need TLS, which this port doesn't offer. Put \
                        a proxy with TLS in front of it on this machine, or use ticketingd admin.";
            return deny(FORBIDDEN, text, None);
        }
        match self.console.as_ref().map_or(Ok(None), |guard| {
            guard.admit(request.authorization.as_deref())
        }) {
            Ok(None) => deny(
                FORBIDDEN,
                &format!("Actions are off. To turn them on, {ACTIONS_OFF}."),
                None,
            ),
            _ if !request.is_same_origin => {
                let text = "Actions must come from the console itself, not from another site. If \
                            there is a proxy in between, it must pass on the Host header with the \
                            port.";
                deny(FORBIDDEN, text, Some("http_foreign_origin"))
            }
            Ok(Some(name)) => Ok(name),
            Err(_) => {
                let text = "Wrong secret. Compare it with the server's --admin-secret-file.";
                deny(UNAUTHORIZED, text, Some("http_unauthorized"))
            }
        }
    }

    fn admit_reader(
        &self,
        guard: &Guard,
        request: &GuardedRequest,
        is_local: bool,
    ) -> Result<(), Denial> {
        match guard.admit(request.authorization.as_deref()) {
            Ok(None) if self.needs_token => {
                let text = "Clients must authenticate, so this page needs a token too. Start the \
                        server with --http-token-file.";
                deny(FORBIDDEN, text, None)
            }
            Ok(None) if !is_local || request.is_forwarded => {
                let text = "\
                    Only this machine can see keys and clients. To allow others, such as the \
                    host of a container, start the server with --http-token-file.";
                deny(FORBIDDEN, text, None)
            }
            Ok(_) => Ok(()),
            Err(_) => {
                let text = "\
                    This page needs the header 'Authorization: Bearer TOKEN', with the token from \
                    --http-token-file.";
                deny(UNAUTHORIZED, text, Some("http_unauthorized"))
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    pub page: Page,
    pub wants_body: bool,
    is_probe: bool,
}

/// Parse the bytes that a peer has sent so far. Return None if more are needed.
pub fn parse(data: &[u8]) -> Option<Request> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Request::new(&mut headers);
    let page = match head.parse(&data[..data.len().min(HEADER_BYTES_MAX)]) {
        Ok(httparse::Status::Complete(_)) => route(&head),
        Ok(httparse::Status::Partial) if data.len() < HEADER_BYTES_MAX => return None,
        Ok(_) | Err(httparse::Error::TooManyHeaders) => Page::Error(
            "431 Request Header Fields Too Large",
            "The headers are too large.",
        ),
        Err(_) => Page::Error(BAD_REQUEST, "This is not a valid HTTP request."),
    };
    Some(Request {
        page,
        wants_body: head.method != Some("HEAD"),
        is_probe: PROBES.contains(&path_and_query(&head).0),
    })
}

fn path_and_query<'a>(head: &httparse::Request<'_, 'a>) -> (&'a str, &'a str) {
    let target = head.path.unwrap_or_default();
    target.split_once('?').unwrap_or((target, ""))
}

fn route(head: &httparse::Request) -> Page {
    let all = |name| {
        head.headers
            .iter()
            .filter(move |header| header.name.eq_ignore_ascii_case(name))
            .map(|header| header.value)
    };
    if all("transfer-encoding").next().is_some()
        || all("content-length").any(|length| length != b"0")
    {
        return Page::Error("413 Content Too Large", "The request must not have a body.");
    }
    let is_reading = matches!(head.method, Some("GET" | "HEAD"));
    let (path, query) = path_and_query(head);
    match (path, Guarded::at(path)) {
        // HAProxy's health check sends OPTIONS by default.
        _ if PROBES.contains(&path) && !is_reading && head.method != Some("OPTIONS") => {
            Page::Error(WRONG_METHOD.0, "Use GET, HEAD or OPTIONS.")
        }
        ("/metrics", _) if !is_reading => Page::Error(WRONG_METHOD.0, WRONG_METHOD.1),
        ("/healthz", _) => Page::Health,
        ("/readyz", _) => match Parameters(query).number("wait_for_peers_s") {
            Ok(wait_s) => Page::Readiness(wait_s.unwrap_or(0)),
            Err(text) => Page::BadQuery(text),
        },
        ("/metrics", _) => Page::Metrics,
        (_, None) => Page::Error(
            "404 Not Found",
            "This page doesn't exist. There are: / /metrics /healthz /readyz /status",
        ),
        _ if all("host").count() > 1 => {
            Page::Error(BAD_REQUEST, "The request must have only one Host header.")
        }
        (_, Some(page)) => {
            let host = all("host").next();
            let origin = all("origin")
                .next_back()
                .and_then(|origin| std::str::from_utf8(origin).ok()?.split_once("://"));
            let request = GuardedRequest {
                path: path.into(),
                query: query.into(),
                host: host.map(Vec::from),
                authorization: all("authorization").next_back().map(Vec::from),
                is_forwarded: FORWARDED.into_iter().any(|name| all(name).next().is_some()),
                is_same_origin: origin.is_some_and(|(_, origin)| Some(origin.as_bytes()) == host),
                has_right_method: if let Guarded::Action(_) = page {
                    head.method == Some("POST")
                } else {
                    is_reading
                },
            };
            Page::Guarded(page, request)
        }
    }
}

impl Request {
    /// Return the response. A line ending is added to `text`.
    pub fn response(&self, status: &str, content_type: &str, text: &str) -> Vec<u8> {
        self.encode(status, content_type, "", text, "\n")
    }

    pub fn asset(&self, asset: &Asset) -> Vec<u8> {
        self.encode(OK, asset.content_type, assets::POLICY, asset.body, "")
    }

    fn encode(
        &self,
        status: &str,
        content_type: &str,
        headers: &str,
        text: &str,
        end: &str,
    ) -> Vec<u8> {
        let (methods, realm) = match self.page {
            Page::Guarded(Guarded::Action(_), _) => ("POST", "ticketing-admin"),
            _ if self.is_probe => ("GET, HEAD, OPTIONS", "ticketing"),
            _ => ("GET, HEAD", "ticketing"),
        };
        let challenge = (status == UNAUTHORIZED)
            .then(|| format!("WWW-Authenticate: Bearer realm=\"{realm}\"\r\n"));
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\n\
             Allow: {methods}\r\n{}{headers}Cache-Control: no-store\r\n\
             X-Content-Type-Options: nosniff\r\nReferrer-Policy: no-referrer\r\n\
             Connection: close\r\n\r\n",
            text.len() + end.len(),
            challenge.unwrap_or_default()
        );
        if self.wants_body {
            [&head, text, end].concat()
        } else {
            head
        }
        .into_bytes()
    }
}
