//! A monotonic clock that keeps running while the machine is suspended. This is necessary because
//! leases continue to count down on the server during that time.

/// Returns the time in nanoseconds since an arbitrary starting point.
#[cfg(unix)]
pub(crate) fn now_ns() -> i64 {
    use rustix::time::{ClockId, clock_gettime};
    // On Linux and macOS, `Instant` stops while the machine is suspended. CLOCK_MONOTONIC also
    // stops on Linux, but keeps running on macOS.
    #[cfg(any(target_os = "linux", target_os = "android"))]
    const CLOCK: ClockId = ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const CLOCK: ClockId = ClockId::Monotonic;
    let now = clock_gettime(CLOCK);
    #[allow(clippy::useless_conversion)] // The fields are narrower on some systems.
    let (seconds, ns) = (i64::from(now.tv_sec), i64::from(now.tv_nsec));
    seconds * 1_000_000_000 + ns
}

/// Returns the time in nanoseconds since an arbitrary starting point. On Windows, `Instant`
/// includes time spent suspended.
#[cfg(not(unix))]
pub(crate) fn now_ns() -> i64 {
    static START: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    let start = START.get_or_init(std::time::Instant::now);
    i64::try_from(start.elapsed().as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_is_monotonic() {
        let mut before = now_ns();
        for _ in 0..10_000 {
            let now = now_ns();
            assert!(now >= before);
            before = now;
        }
    }

    /// REQ-TICKET-CLOCK: the clock must match /proc/uptime, which includes time spent suspended.
    /// This test can only detect a faulty clock on a machine that has been suspended since it
    /// booted.
    #[cfg(target_os = "linux")]
    #[test]
    fn the_clock_counts_suspended_time() {
        let text = std::fs::read_to_string("/proc/uptime").expect("the uptime");
        let uptime: f64 = text
            .split(' ')
            .next()
            .and_then(|seconds| seconds.parse().ok())
            .expect("seconds");
        let difference = now_ns() as f64 / 1e9 - uptime;
        assert!((-0.1..60.0).contains(&difference), "{difference} s");
    }
}
