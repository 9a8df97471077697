//! Looks up host names, each on a thread of its own.
//!
//! The program may have filled tokio's blocking pool, and a runtime waits for that pool when it is
//! dropped. The thread reports to the core itself, because the client may leave its runtime, and a
//! look-up that never reported would block its name for ever.

use super::{Driver, Inner};
use crate::clock::now_ns;
use crate::core::requests::NS_PER_S;
use crate::errors::Result;
use crate::resolver::failure;
use std::io;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use tracing::Dispatch;

/// A look-up counts as failed after this time, because one over TCP may never end. A shorter limit
/// would pile up threads while several name servers are silent.
const LIMIT_S: i64 = 60;

impl Inner {
    /// Reports each look-up that has reached its limit as failed, so that the core can start another.
    pub(super) fn give_up_look_ups(&mut self, now_ns: i64) {
        let oldest_ns = self.timer.running_ns(now_ns) - LIMIT_S * NS_PER_S;
        self.look_ups.retain(|host, began_ns| {
            let goes_on = *began_ns > oldest_ns;
            if !goes_on {
                let why = format!("the look-up has not ended after {LIMIT_S} s");
                let error = failure(host, io::Error::new(io::ErrorKind::TimedOut, why));
                self.core.not_resolved(host, error, now_ns);
            }
            goes_on
        });
    }
}

impl Driver {
    /// Starts a look-up. Nothing waits for its thread, which doesn't keep the client alive either.
    pub(super) fn look_up(self: &Arc<Self>, inner: &mut Inner, host: &str) {
        let (driver, resolver) = (Arc::downgrade(self), self.transport.resolver);
        let subscriber = tracing::dispatcher::get_default(Dispatch::clone);
        let (name, began_ns) = (host.to_owned(), inner.timer.running_ns(now_ns()));
        let thread = std::thread::Builder::new().name("ticketing".into());
        let started = thread.spawn(move || {
            let found = resolver.resolve(&name);
            if let Some(driver) = driver.upgrade() {
                super::with_subscriber(&subscriber, || {
                    driver.report_look_up(&name, began_ns, found)
                });
            }
        });
        if let Err(error) = started {
            let error = failure(host, error);
            inner.core.not_resolved(host, error, now_ns());
            inner.core.reap();
        } else {
            inner.look_ups.insert(host.to_owned(), began_ns);
        }
    }

    fn report_look_up(self: &Arc<Self>, host: &str, began_ns: i64, found: Result<Vec<SocketAddr>>) {
        let report = || {
            self.enter_from_task(|inner, now_ns| {
                if inner.look_ups.get(host) != Some(&began_ns) {
                    return; // It was given up, and the core may be waiting for a newer one.
                }
                inner.look_ups.remove(host);
                match found {
                    Ok(addresses) => inner.core.resolved(host, &addresses, now_ns),
                    Err(error) => inner.core.not_resolved(host, error, now_ns),
                }
            });
        };
        if catch_unwind(AssertUnwindSafe(report)).is_err() {
            self.abort_after_panic();
        }
    }
}

#[cfg(test)]
mod tests;
