//! Carries out the console's actions as calls of administration, so they have the same checks and
//! log lines.

use prost::Message;
use ticketing_node::logger::{readable, unescape};

use super::parameters::Parameters;
use crate::admin::bookmarks::Bookmarks;
use crate::admin::calls::{Call, Host, Progress, REASON_CHARS_MAX, no_such_ticket};
use crate::admin::messages_gen::{DrainRequest, ForceReleaseRequest, Method, TransferLeadRequest};
use crate::admin::request::Request;
use crate::admin::{Code, Refusal};
use crate::backend::Backend;

/// How to turn the actions on.
pub const ACTIONS_OFF: &str = "start the server with --admin-secret-file";

pub struct Action {
    call: Call,
    /// What the user reads if the call succeeds.
    pub success: String,
}

impl Action {
    /// `caller` identifies the user in the log. `method` is `ForceRelease`, `TransferLead` or
    /// `Drain`.
    pub fn parse(
        method: Method,
        query: &str,
        caller: String,
        core: &impl Backend,
    ) -> Result<Self, Refusal> {
        let given = Parameters(query);
        let invalid = |text: String| Code::InvalidArgument.because(text);
        let reason = given.text("reason").trim().to_owned();
        if !(1..=REASON_CHARS_MAX).contains(&reason.chars().count()) {
            return Err(invalid(format!(
                "Give a reason of 1 to {REASON_CHARS_MAX} characters."
            )));
        }
        let (body, success) = match method {
            Method::ForceRelease => {
                let Some(token) = given.number::<i128>("token").map_err(invalid)? else {
                    return Err(invalid(
                        "Give the ticket's token, because a key can have several holders.".into(),
                    ));
                };
                let key = unescape(given.text("key").as_bytes());
                let token = token
                    .try_into()
                    .map_err(|_| no_such_ticket(core.view().table(), &key, token))?;
                let success = format!("The ticket for {} has ended.", readable(&key));
                (
                    ForceReleaseRequest { key, token, reason }.encode_to_vec(),
                    success,
                )
            }
            Method::TransferLead => {
                let slot = given.number("slot").map_err(invalid)?;
                (
                    TransferLeadRequest { slot, reason }.encode_to_vec(),
                    "Another node is taking over.".into(),
                )
            }
            _ => (
                DrainRequest { reason }.encode_to_vec(),
                "The server is shutting down.".into(),
            ),
        };
        Ok(Action {
            call: Call::new(
                Request {
                    method,
                    is_stream: false,
                    caller,
                    body,
                },
                Bookmarks::default(),
            ),
            success,
        })
    }

    /// Return when the next step is due, or None after a success.
    pub fn step(&mut self, host: &mut Host<impl Backend>) -> Result<Option<u64>, Refusal> {
        Ok(match self.call.try_step(host)? {
            Progress::Pending(due_ns) => Some(due_ns),
            Progress::Done(_) => None,
        })
    }
}
