//! Moves bytes between a connection and the core.

use crate::core::requests::NS_PER_MS;
use crate::driver::Driver;
use crate::transport::Stream;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const READ_BYTES: usize = 32 << 10;
/// If a read returns at least this many bytes, the data is passed to the core in two halves.
/// Replies in the first half often lead to new requests, which the server can work on while the
/// client processes the second half. Otherwise, the client and server would take turns waiting for
/// each other.
const HALVED_BYTES: usize = 256;
/// The largest output buffer that is kept for reuse.
const KEPT_BYTES: usize = 1 << 20;
/// If the stream was last found empty longer ago than this, the runtime may have stalled meanwhile.
const READ_GAP_NS: i64 = 10 * NS_PER_MS;

/// Performs a connection's I/O. Queued frames are written in one batch, and reading continues
/// during the write.
pub(crate) struct Pump {
    driver: Arc<Driver>,
    serial: u64,
    stream: Box<dyn Stream>,
    output: Vec<u8>,
    written: usize,
    to_flush: bool,
    /// Whether a write has failed. The failure is not reported until reading also fails, because a
    /// final message from the server may still be waiting to be read.
    write_failed: bool,
    pub(crate) has_received: bool,
    /// Whether the I/O task has yielded since it was last woken. Yielding gives callers a chance to
    /// queue more requests.
    yielded: bool,
    /// The range of bytes in the buffer that have been received but not yet passed to the core.
    unread: Range<usize>,
    buffer: Box<[u8]>,
    /// When `refill` last found that the stream had no input.
    drained_ns: i64,
    /// Whether the output waits until the stream's input has been read.
    reads_first: bool,
}

impl Pump {
    pub(crate) fn new(driver: Arc<Driver>, serial: u64, stream: Box<dyn Stream>) -> Self {
        Self {
            driver,
            serial,
            stream,
            output: Vec::new(),
            written: 0,
            to_flush: false,
            write_failed: false,
            has_received: false,
            yielded: false,
            unread: 0..0,
            buffer: vec![0; READ_BYTES].into(),
            drained_ns: 0,
            reads_first: false,
        }
    }

    /// Drives the connection's I/O. Resolves to the I/O error, or to `None` if the core has dropped
    /// this connection.
    ///
    /// The first caller to queue a request wakes this task. The task then yields once so that other
    /// runnable callers can queue theirs, because one batched write is cheaper than one write per
    /// caller.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Error>> {
        self.yielded = !self.yielded;
        if self.yielded {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        loop {
            if self.written == self.output.len() && !self.refill(cx) {
                return Poll::Ready(None);
            }
            let wrote = self.write(cx);
            if !self.unread.is_empty() {
                self.feed_core(self.unread.end);
                return self.let_callers_run(cx);
            }
            let mut into = ReadBuf::new(&mut self.buffer);
            let read = match Pin::new(&mut self.stream).poll_read(cx, &mut into) {
                Poll::Pending => 0,
                Poll::Ready(Err(error)) => return Poll::Ready(Some(error)),
                Poll::Ready(Ok(())) if into.filled().is_empty() => {
                    return Poll::Ready(Some(io::ErrorKind::UnexpectedEof.into()));
                }
                Poll::Ready(Ok(())) => into.filled().len(),
            };
            if read > 0 {
                self.has_received = true;
                self.unread = 0..read;
                if read >= HALVED_BYTES {
                    self.feed_core(read / 2);
                    return self.let_callers_run(cx);
                }
                self.feed_core(read);
            } else if self.reads_first && !self.stream.has_input() {
                self.reads_first = false; // TLS consumed the input, so nothing would wake this task.
            } else if !wrote {
                return Poll::Pending;
            }
        }
    }

    /// Passes the received bytes up to `end` to the core.
    fn feed_core(&mut self, end: usize) {
        let data = &self.buffer[self.unread.start..end];
        self.driver
            .enter_from_task(|inner, now_ns| inner.core.receive(self.serial, data, now_ns));
        self.unread.start = end;
    }

    /// Yields so that the callers that were just woken can queue their next requests.
    fn let_callers_run(&mut self, cx: &Context<'_>) -> Poll<Option<io::Error>> {
        self.yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Refills the output buffer from the core, and arranges for this task to be woken when there
    /// is more to write. Returns whether the connection is still needed.
    ///
    /// After a stall, a release waits until the input has been read, which may show that the
    /// connection has ended. A release that is written to such a connection counts as sent, so its
    /// resend would take `not_held` for success (REQ-RESEND-RELEASED).
    fn refill(&mut self, cx: &Context<'_>) -> bool {
        self.written = 0;
        self.output.clear();
        if self.output.capacity() > KEPT_BYTES {
            self.output = Vec::new();
        }
        self.reads_first = false;
        let may_release = |now_ns| {
            if now_ns - self.drained_ns > READ_GAP_NS {
                self.reads_first = !self.unread.is_empty() || self.stream.has_input();
                if !self.reads_first {
                    self.drained_ns = now_ns;
                }
            }
            !self.reads_first
        };
        self.driver
            .take_output(self.serial, &mut self.output, cx.waker(), may_release)
    }

    /// Writes as much buffered output as the stream accepts. Returns whether any bytes were
    /// written.
    fn write(&mut self, cx: &mut Context<'_>) -> bool {
        if self.write_failed {
            self.written = self.output.len();
        }
        let mut wrote = false;
        while self.written < self.output.len() {
            match Pin::new(&mut self.stream).poll_write(cx, &self.output[self.written..]) {
                Poll::Ready(Ok(count)) if count > 0 => {
                    self.written += count;
                    self.to_flush = true;
                    wrote = true;
                }
                Poll::Ready(_) => {
                    self.write_failed = true;
                    self.to_flush = false;
                    self.written = self.output.len();
                }
                Poll::Pending => return wrote,
            }
        }
        if self.to_flush {
            match Pin::new(&mut self.stream).poll_flush(cx) {
                Poll::Pending => {}
                Poll::Ready(flushed) => {
                    self.to_flush = false;
                    self.write_failed |= flushed.is_err();
                }
            }
        }
        wrote
    }
}
