//! The queue of frames waiting to be written.

use super::Core;
use super::requests::RequestKey;

/// An item waiting to be written: a request or a connection-level frame.
pub(crate) enum OutItem {
    Request(RequestKey),
    Frame(Vec<u8>),
}

impl Core {
    /// Queues a request, to be sent as soon as the connection is ready.
    pub(crate) fn issue(&mut self, key: RequestKey, now_ns: i64) {
        let request = &mut self.requests[key];
        request.is_pending = true;
        self.pending_cleanups += usize::from(request.is_always_resent());
        self.pending.insert(request.id, key);
        if self.link.is_ready() {
            request.queued_ns = now_ns;
            self.link.outgoing.push(OutItem::Request(key));
        } else {
            self.link().start_link(now_ns);
        }
    }

    /// Requeues the pending requests for a new connection, in id order.
    pub(crate) fn resend_pending(&mut self, now_ns: i64) {
        for key in self.in_order() {
            self.requests[key].queued_ns = now_ns;
            self.link.outgoing.push(OutItem::Request(key));
        }
    }

    /// Appends all queued frames to `output`. From this point on, their requests count as sent.
    /// This may make the next deadline earlier.
    pub(crate) fn append_output(&mut self, output: &mut Vec<u8>, now_ns: i64) {
        let mut outgoing = std::mem::take(&mut self.link.outgoing);
        let mut wrote_requests = false;
        for item in outgoing.drain(..) {
            let key = match item {
                OutItem::Request(key) => key,
                OutItem::Frame(frame) => {
                    output.extend_from_slice(&frame);
                    continue;
                }
            };
            if self
                .requests
                .get(key)
                .is_none_or(|request| request.settled && !request.is_always_resent())
            {
                continue; // Abandoned before it was sent on this connection.
            }
            let request = &mut self.requests[key];
            wrote_requests = true;
            request.send_count += 1;
            request.sent_serial = self.link.serial;
            output.extend_from_slice(&request.frame);
        }
        self.link.outgoing = outgoing;
        if wrote_requests && self.link.silence.on_write(now_ns) {
            self.link().set_silence_deadline();
        }
    }
}
