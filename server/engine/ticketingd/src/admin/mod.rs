//! Administration: the calls of `spec/admin.proto` over HTTP/1.1, as the Connect protocol sends
//! them.
//!
//! Nothing here does I/O. For each connection, `driver::http::admin` passes the input to a
//! `request::Reader`, steps the resulting `calls::Call` once per turn, and sends the
//! `response::Response`.

pub(crate) mod answers;
pub mod bookmarks;
pub mod calls;
pub mod guard;
#[rustfmt::skip]
pub mod messages_gen;
pub mod request;
pub mod response;
pub(crate) mod walk;

/// Why a call was refused. The names are those of gRPC's status codes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Code {
    Aborted,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    ResourceExhausted,
    Unauthenticated,
    Unimplemented,
}

impl Code {
    /// Return the code's name in Connect, and the HTTP status that goes with it.
    fn in_connect(self) -> (&'static str, &'static str) {
        match self {
            Code::Aborted => ("aborted", "409 Conflict"),
            Code::FailedPrecondition => ("failed_precondition", "400 Bad Request"),
            Code::InvalidArgument => ("invalid_argument", "400 Bad Request"),
            Code::NotFound => ("not_found", "404 Not Found"),
            Code::PermissionDenied => ("permission_denied", "403 Forbidden"),
            Code::ResourceExhausted => ("resource_exhausted", "429 Too Many Requests"),
            Code::Unauthenticated => ("unauthenticated", "401 Unauthorized"),
            Code::Unimplemented => ("unimplemented", "501 Not Implemented"),
        }
    }

    pub(crate) fn because(self, text: impl Into<String>) -> Refusal {
        Refusal {
            code: self,
            text: text.into(),
        }
    }
}

#[derive(Debug)]
pub struct Refusal {
    pub code: Code,
    /// What is wrong, and what to do instead.
    pub text: String,
}
