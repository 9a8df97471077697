//! Applies each server reply to the matching request or ticket.

use super::arguments::{quoted, sanitised};
use super::effects::Value;
use super::requests::{ACQUIRES, ANY, Purpose, RequestKey};
use super::{Core, ProtocolError};
use crate::errors::{Error, Kind, LostReason};
use crate::holders::{Holder, Inspection};
use crate::wire::constants_gen::{
    DROP_LEASE_OVER, DROP_OPERATOR, ERROR_BAD_FRAME, ERROR_FORBIDDEN, ERROR_LEASE_TOO_LONG,
    ERROR_NOT_SERVING, ERROR_UPGRADE_PENDING, OP_CANCEL, OP_EXTEND, OP_INSPECT, OP_PING,
    OP_RELEASE, REPLY_CANCELLED, REPLY_DROPPED, REPLY_ERROR, REPLY_EXTENDED, REPLY_GRANTED,
    REPLY_HOLDERS, REPLY_NOT_HELD, REPLY_OVERLOADED, REPLY_PING, REPLY_RELEASED, REPLY_TIMED_OUT,
    WAIT_MS_TRY, error,
};
use crate::wire::replies::{Reply, check_drop_reason, parse_holders};
use std::time::Duration;
use tracing::Level;

impl Core {
    /// Processes one reply and returns whether the client must reconnect. Fails if the reply
    /// violates the protocol.
    pub(super) fn read_reply(
        &mut self,
        reply: &Reply<'_>,
        now_ns: i64,
    ) -> Result<bool, ProtocolError> {
        match reply.op {
            REPLY_GRANTED => self.read_granted(reply, now_ns)?,
            REPLY_TIMED_OUT => self.read_timed_out(reply, now_ns)?,
            REPLY_OVERLOADED => {
                let key = self.take_pending(reply.id, ACQUIRES)?;
                let keys = quoted(&self.requests[key].shown_keys);
                self.fail(
                    key,
                    Error::new(
                        Kind::Overloaded,
                        format!("the server has no room for {keys} now"),
                    ),
                );
            }
            REPLY_RELEASED => {
                let key = self.take_pending(reply.id, &[OP_RELEASE])?;
                self.on_release_reply(key, true, now_ns);
            }
            REPLY_NOT_HELD => self.read_not_held(reply, now_ns)?,
            REPLY_EXTENDED => self.read_extended(reply, now_ns)?,
            REPLY_CANCELLED => self.read_cancelled(reply, now_ns)?,
            REPLY_DROPPED => {
                check_drop_reason(reply.code)?;
                let reason = match reply.code {
                    DROP_LEASE_OVER => LostReason::LeaseOver,
                    DROP_OPERATOR => LostReason::Operator,
                    _ => LostReason::OtherClient,
                };
                self.ticket_dropped(reply.token, reason, now_ns);
            }
            REPLY_PING => {
                let key = self.take_pending(reply.id, &[OP_PING])?;
                self.settle(key, Ok(Value::Nothing));
            }
            REPLY_HOLDERS => self.read_holders(reply)?,
            REPLY_ERROR => return self.read_error(reply, now_ns),
            op => {
                return Err(ProtocolError::new(format!(
                    "unexpected frame {} after the handshake",
                    char::from(op)
                )));
            }
        }
        Ok(false)
    }

    fn read_granted(&mut self, reply: &Reply<'_>, now_ns: i64) -> Result<(), ProtocolError> {
        if reply.token == 0 || self.held.contains_key(&reply.token) {
            return Err(ProtocolError::new(format!(
                "token {} is not valid for a new ticket",
                reply.token
            )));
        }
        let key = self.take_pending(reply.id, ACQUIRES)?;
        self.link.service.granted(
            reply.token,
            self.requests[key].send_count,
            &mut self.effects,
        );
        if self.requests[key].settled {
            return Ok(()); // It was abandoned, and its cancel will release the ticket.
        }
        if self.requests[key].is_cancelled {
            let text = self.report_timeout(key, now_ns) + ": no server answered in time";
            self.fail(key, Error::new(Kind::Timeout, text));
        } else {
            self.granted(key, reply.token, reply.ms, now_ns);
        }
        Ok(())
    }

    fn read_cancelled(&mut self, reply: &Reply<'_>, now_ns: i64) -> Result<(), ProtocolError> {
        let key = self.take_pending(reply.id, &[OP_CANCEL])?;
        let acquire_id = self.requests[key].acquire_id;
        let pending = self.pending.get(&acquire_id).copied();
        self.remove_pending(acquire_id);
        if let Some(acquire) = pending.filter(|&acquire| !self.requests[acquire].settled) {
            let text = self.report_timeout(acquire, now_ns);
            self.fail(acquire, Error::not_granted(Kind::Timeout, text));
        }
        self.settle(key, Ok(Value::Nothing));
        Ok(())
    }

    fn read_timed_out(&mut self, reply: &Reply<'_>, now_ns: i64) -> Result<(), ProtocolError> {
        let key = self.take_pending(reply.id, ACQUIRES)?;
        let request = &self.requests[key];
        if request.settled {
            return Ok(());
        }
        let error = if request.wait_ms == WAIT_MS_TRY {
            let keys = quoted(&request.shown_keys);
            let why = "it has a holder, a waiter is ahead, or grants are paused";
            Error::not_granted(Kind::Held, format!("{keys} is not available: {why}"))
        } else {
            Error::not_granted(Kind::Timeout, self.report_timeout(key, now_ns))
        };
        self.fail(key, error);
        Ok(())
    }

    fn read_not_held(&mut self, reply: &Reply<'_>, now_ns: i64) -> Result<(), ProtocolError> {
        let key = self.take_pending(reply.id, &[OP_RELEASE, OP_EXTEND])?;
        let request = &self.requests[key];
        if request.op == OP_RELEASE {
            self.on_release_reply(key, false, now_ns);
        } else if request.purpose == Purpose::Adopting {
            let text = format!(
                "no ticket with token {} holds {}",
                request.token,
                quoted(&request.shown_keys)
            );
            self.fail(key, Error::new(Kind::NotHeld, text));
        } else {
            self.on_not_held(key, now_ns);
        }
        Ok(())
    }

    fn read_extended(&mut self, reply: &Reply<'_>, now_ns: i64) -> Result<(), ProtocolError> {
        let key = self.take_pending(reply.id, &[OP_EXTEND])?;
        if self.requests[key].purpose != Purpose::Adopting {
            self.on_extended(key, reply.ms, now_ns);
        } else if !self.requests[key].settled {
            self.adopted(key, reply.ms, now_ns);
        }
        Ok(())
    }

    fn read_holders(&mut self, reply: &Reply<'_>) -> Result<(), ProtocolError> {
        let inspection = Inspection {
            holders: parse_holders(reply.tail)?.iter().map(Holder::new).collect(),
            holder_count: reply.holders as usize,
            waiter_count: reply.waiters as usize,
            paused_for: Duration::from_millis(u64::from(reply.ms)),
        };
        let key = self.take_pending(reply.id, &[OP_INSPECT])?;
        self.settle(key, Ok(Value::Inspection(Box::new(inspection))));
        Ok(())
    }

    fn read_error(&mut self, reply: &Reply<'_>, now_ns: i64) -> Result<bool, ProtocolError> {
        let kind = match reply.code {
            ERROR_NOT_SERVING => {
                self.match_reply(reply.id, ANY)?;
                return Ok(true); // It had no effect and is resent.
            }
            ERROR_BAD_FRAME => Kind::Protocol,
            ERROR_LEASE_TOO_LONG | ERROR_UPGRADE_PENDING => Kind::InvalidArgument,
            ERROR_FORBIDDEN => Kind::Auth,
            code => {
                let name = error(code).map_or("", |row| row.0);
                return Err(ProtocolError::new(format!(
                    "{name} about request {}",
                    reply.id
                )));
            }
        };
        let key = self.take_pending(reply.id, ANY)?;
        let refused = Error::new(kind, describe_error(reply.code, reply.tail));
        if reply.code == ERROR_FORBIDDEN {
            self.log_refused_renewal(key, &refused);
        }
        let request = &self.requests[key];
        match request.op {
            OP_RELEASE if request.settled => {}
            OP_RELEASE => self.complete_release(key, Some(refused), now_ns),
            OP_EXTEND if request.ticket.is_some() => self.on_extend_failed(key, refused, now_ns),
            _ => self.fail(key, refused),
        }
        Ok(reply.code == ERROR_BAD_FRAME)
    }

    /// If the request is an automatic renewal, says why its ticket is going to expire.
    fn log_refused_renewal(&mut self, key: RequestKey, refused: &Error) {
        let request = &self.requests[key];
        let Some(ticket) = request.ticket else { return };
        let held = &mut self.tickets[ticket];
        if request.op == OP_EXTEND && request.purpose != Purpose::Caller && !held.refusal_logged {
            held.refusal_logged = true;
            let text = format!(
                "could not renew the ticket for {}: {}",
                quoted(&held.shown_keys),
                refused.text()
            );
            self.log(Level::WARN, text);
        }
    }
}

/// Formats an error (E) frame as a human-readable message.
pub(super) fn describe_error(code: u8, text: &[u8]) -> String {
    let name = error(code).map_or("", |row| row.0);
    if text.is_empty() {
        name.to_owned()
    } else {
        format!("{name}: {}", sanitised(text))
    }
}
