//! Parses a connection's only request, and decides from its headers whether to read its body.

use ticketing_node::logger::{Fields, Value};

use super::guard::Guard;
use super::messages_gen::{METHODS, Method};
use super::response::{ENVELOPE_BYTES, Response, STREAM, UNARY};
use super::{Code, Refusal};

pub const HEADER_BYTES_MAX: usize = 16_384;
pub const BODY_BYTES_MAX: usize = 65_536;
const HEADERS_MAX: usize = 100;
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0";

/// What the driver knows about the other end of a connection.
pub struct Peer {
    pub address: String,
    /// The common names in the peer's certificate, which TLS has verified.
    pub certified_name: Option<String>,
    /// Whether a web page could get here by pointing its own domain at this machine. It can't open
    /// a Unix socket, and with TLS the server has no certificate for that domain.
    pub may_be_rebound: bool,
}

pub struct Request {
    pub method: Method,
    pub is_stream: bool,
    /// Identifies the caller in the log.
    pub caller: String,
    pub body: Vec<u8>,
}

impl Request {
    /// Return the protobuf message in the body.
    pub fn message(&self) -> Result<&[u8], Refusal> {
        match self.body.split_first_chunk::<ENVELOPE_BYTES>() {
            _ if !self.is_stream => Ok(&self.body),
            Some((&[0, length @ ..], message))
                if u32::from_be_bytes(length) as usize == message.len() =>
            {
                Ok(message)
            }
            _ => Err(Code::InvalidArgument
                .because("the body must be one uncompressed message in an envelope")),
        }
    }
}

/// A request that was refused because of its headers.
pub struct Denial {
    pub response: Response,
    /// The text and the fields of the log line `admin_denied`.
    pub text: String,
    pub fields: Fields,
}

#[derive(Default)]
pub struct Reader {
    head: Vec<u8>,
    /// The request once its headers have been accepted, and the size of its body.
    admitted: Option<(Request, usize)>,
}

impl Reader {
    /// Whether the caller has passed the guard.
    pub fn is_admitted(&self) -> bool {
        self.admitted.is_some()
    }

    /// Take more input, and return the request once it is complete.
    pub fn feed(
        &mut self,
        mut data: &[u8],
        guard: &Guard,
        peer: &Peer,
    ) -> Result<Option<Request>, Box<Denial>> {
        if self.admitted.is_none() {
            let before = self.head.len();
            self.head
                .extend_from_slice(&data[..data.len().min(HEADER_BYTES_MAX - before)]);
            let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
            let mut head = Head {
                parsed: httparse::Request::new(&mut headers),
                peer,
            };
            let Some(head_bytes) = head.parse(&self.head)? else {
                return Ok(None);
            };
            head.refuse_web_pages(guard)?;
            self.admitted = Some(head.admit(guard)?);
            self.head = Vec::new();
            data = &data[head_bytes - before..];
        }
        if let Some((request, size)) = &mut self.admitted {
            let missing = *size - request.body.len();
            request
                .body
                .extend_from_slice(&data[..data.len().min(missing)]);
        }
        let complete = self
            .admitted
            .take_if(|(request, size)| request.body.len() == *size);
        Ok(complete.map(|(request, _)| request))
    }
}

struct Head<'a> {
    parsed: httparse::Request<'a, 'a>,
    peer: &'a Peer,
}

impl<'a> Head<'a> {
    /// Return the size of the headers, or None if they aren't complete.
    fn parse(&mut self, data: &'a [u8]) -> Result<Option<usize>, Box<Denial>> {
        let (status, text) = match self.parsed.parse(data) {
            Ok(httparse::Status::Complete(bytes)) => return Ok(Some(bytes)),
            Ok(httparse::Status::Partial) if data.len() < HEADER_BYTES_MAX => return Ok(None),
            Ok(_) | Err(httparse::Error::TooManyHeaders) => (
                "431 Request Header Fields Too Large",
                "the headers are too large",
            ),
            Err(_) if data.starts_with(HTTP2_PREFACE) => (
                "505 HTTP Version Not Supported",
                "the caller uses gRPC or HTTP/2, but ticketingd serves only the Connect protocol \
                 over HTTP/1.1; use a ticketing-admin that is as new as this server",
            ),
            Err(_) if HTTP2_PREFACE.starts_with(data) => return Ok(None),
            Err(_) if data.starts_with(b"\x16\x03") => (
                "400 Bad Request",
                "the caller uses TLS, but this port doesn't",
            ),
            Err(_) => ("400 Bad Request", "this is not a valid HTTP request"),
        };
        Err(self.http_error(status, Code::InvalidArgument.because(text)))
    }

    fn all<'b>(&'b self, name: &'b str) -> impl Iterator<Item = &'a [u8]> + 'b {
        self.parsed
            .headers
            .iter()
            .filter(move |header| header.name.eq_ignore_ascii_case(name))
            .map(|header| header.value)
    }

    /// Whether there is one content type, and it is `wanted`.
    fn has_content_type(&self, wanted: &str) -> bool {
        let mut types = self
            .all("content-type")
            .filter_map(|value| value.split(|&byte| byte == b';').next());
        types.next().is_some_and(|media_type| {
            media_type
                .trim_ascii()
                .eq_ignore_ascii_case(wanted.as_bytes())
        }) && types.next().is_none()
    }

    /// Any web page can send a request to a loopback port, which may have no secret, and an empty
    /// body is a valid `Drain`. A browser sends Connect's content types only after a preflight has
    /// succeeded.
    fn refuse_web_pages(&self, guard: &Guard) -> Result<(), Box<Denial>> {
        let (status, text): (_, String) = if self.all("origin").next().is_some() {
            (
                "403 Forbidden",
                "the request has an Origin header, and web pages can't administer this server"
                    .into(),
            )
        } else if self.peer.may_be_rebound
            && !self.all("host").all(|host| guard.is_known_host(host))
        {
            let text = "\
                the Host header is not a name of this server; use localhost, this machine's \
                name or an IP address";
            ("421 Misdirected Request", text.into())
        } else if self.parsed.method != Some("POST") {
            (
                "405 Method Not Allowed",
                "this port is for ticketing-admin, and accepts only POST".into(),
            )
        } else if !self.has_content_type(UNARY) && !self.has_content_type(STREAM) {
            (
                "415 Unsupported Media Type",
                format!("the content type must be {UNARY}, or {STREAM} for a stream"),
            )
        } else {
            return Ok(());
        };
        Err(self.http_error(status, Code::PermissionDenied.because(text)))
    }

    /// Return the request without its body, and the size of the body.
    fn admit(&self, guard: &Guard) -> Result<(Request, usize), Box<Denial>> {
        let is_stream = self.has_content_type(STREAM);
        // As in the reference, the line for a missing or wrong secret has no text.
        let secret_name = guard
            .admit(self.all("authorization").next())
            .map_err(|refusal| {
                self.denial(Response::refusal(&refusal, is_stream), String::new())
            })?;
        let Some(&(method, _, streams)) = METHODS
            .iter()
            .find(|(_, path, _)| self.parsed.path == Some(path))
        else {
            return Err(self.http_error(
                "404 Not Found",
                Code::Unimplemented.because("there is no such call"),
            ));
        };
        if streams != is_stream {
            let text = format!(
                "this call needs the content type {}",
                if streams { STREAM } else { UNARY }
            );
            return Err(self.http_error(
                "415 Unsupported Media Type",
                Code::InvalidArgument.because(text),
            ));
        }
        let size = self
            .body_bytes()
            .map_err(|refusal| self.denial(Response::refusal(&refusal, is_stream), refusal.text))?;
        let caller = match secret_name.or(self.peer.certified_name.as_deref()) {
            Some(name) => format!("{name}@{}", self.peer.address),
            None => self.peer.address.clone(),
        };
        Ok((
            Request {
                method,
                is_stream,
                caller,
                body: Vec::new(),
            },
            size,
        ))
    }

    fn body_bytes(&self) -> Result<usize, Refusal> {
        if self
            .all("content-encoding")
            .any(|encoding| encoding != b"identity")
        {
            return Err(Code::Unimplemented.because("the request must not be compressed"));
        }
        let size = match self.all("content-length").collect::<Vec<_>>()[..] {
            _ if self.all("transfer-encoding").next().is_some() => None,
            [] => Some(0),
            [digits] if digits.iter().all(u8::is_ascii_digit) => {
                String::from_utf8_lossy(digits).parse().ok()
            }
            _ => None,
        };
        match size {
            Some(size) if size <= BODY_BYTES_MAX => Ok(size),
            Some(size) => Err(Code::ResourceExhausted.because(format!(
                "a request can have at most {BODY_BYTES_MAX} bytes (got {size})"
            ))),
            None => Err(Code::InvalidArgument
                .because("the request needs one Content-Length, and no Transfer-Encoding")),
        }
    }

    fn http_error(&self, status: &str, refusal: Refusal) -> Box<Denial> {
        self.denial(Response::http_error(status, &refusal), refusal.text)
    }

    fn denial(&self, response: Response, text: String) -> Box<Denial> {
        let call = Value::text(self.parsed.path.unwrap_or_default());
        Box::new(Denial {
            response,
            text,
            fields: vec![("call", call), ("peer", Value::text(&self.peer.address))],
        })
    }
}
