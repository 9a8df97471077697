//! Looks up host names, each on a thread of its own.
//!
//! The program may have filled tokio's blocking pool, and a runtime waits for that pool when it is
//! dropped. The thread reports to the core itself, because the client may leave its runtime, and a
//! look-up that never reported would block its name for ever.

use super::{Driver, Inner};
use crate::clock::now_ns;
use crate::errors::Result;
use crate::resolver::failure;
use std::net::SocketAddr;
use std::panic::{catch_unwind, AssertUnwindSafe};
use std::sync::Arc;
use tracing::Dispatch;

impl Driver {
    /// Starts a look-up. Nothing waits for its thread, which doesn't keep the client alive either.
    pub(super) fn look_up(self: &Arc<Self>, inner: &mut Inner, host: &str) {
        let (driver, resolver) = (Arc::downgrade(self), self.transport.resolver);
        let subscriber = tracing::dispatcher::get_default(Dispatch::clone);
        let name = host.to_owned();
        let thread = std::thread::Builder::new().name("ticketing".into());
        let started = thread.spawn(move || {
            let found = resolver.resolve(&name);
            if let Some(driver) = driver.upgrade() {
                super::with_subscriber(&subscriber, || driver.report_look_up(&name, found));
            }
        });
        if let Err(error) = started {
            let error = failure(host, error);
            inner.core.not_resolved(host, error, now_ns());
            inner.core.reap();
        }
    }

    fn report_look_up(self: &Arc<Self>, host: &str, found: Result<Vec<SocketAddr>>) {
        let report = || {
            self.enter_from_task(|inner, now_ns| match found {
                Ok(addresses) => inner.core.resolved(host, &addresses, now_ns),
                Err(error) => inner.core.not_resolved(host, error, now_ns),
            });
        };
        if catch_unwind(AssertUnwindSafe(report)).is_err() {
            self.abort_after_panic();
        }
    }
}

#[cfg(test)]
mod tests;
