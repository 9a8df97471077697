//! Drops repeated lines about contended keys, so that one busy key can't use up the rate limit.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash};

use crate::SECOND;
use crate::logger::{Fields, Value};

/// For this long, a line about the same subject is a repeat, unless a slow hold has doubled.
const WINDOW_NS: u64 = 60 * SECOND;
/// More lines than the rate limits of these events allow in one window.
const REMEMBERED_MAX: usize = 600;

struct Line {
    logged_ns: u64,
    slow_ns: Option<u64>,
    /// How many lines have been dropped since this one.
    repeats: u64,
}

#[derive(Default)]
pub(super) struct Repeats {
    /// The last line about each subject. Only the subject's hash is stored, because a set's keys
    /// can be large.
    lines: HashMap<u64, Line>,
}

impl Repeats {
    /// Like `Logger::allow`, but count and drop a repeat before it reaches the rate limit. `slow_ns`
    /// is the hold time, if the line is about a slow ticket.
    pub fn allow(
        &mut self,
        subject: impl Hash,
        slow_ns: Option<u64>,
        now: u64,
        rate_limit: impl FnOnce() -> Option<Fields>,
    ) -> Option<Fields> {
        let subject = self.lines.hasher().hash_one(subject);
        if let Some(last) = self.lines.get_mut(&subject) {
            let has_doubled = slow_ns
                .zip(last.slow_ns)
                .is_some_and(|(new, old)| new / 2 >= old);
            if now < last.logged_ns + WINDOW_NS && !has_doubled {
                last.repeats += 1;
                return None;
            }
        }
        let mut fields = rate_limit()?;
        let last = self.lines.insert(
            subject,
            Line {
                logged_ns: now,
                slow_ns,
                repeats: 0,
            },
        );
        if let Some(Line {
            repeats: repeats @ 1..,
            ..
        }) = last
        {
            fields.insert(0, ("repeats", Value::plain(repeats)));
        }
        if self.lines.len() > REMEMBERED_MAX {
            let (&oldest, _) = self
                .lines
                .iter()
                .min_by_key(|(_, line)| line.logged_ns)
                .expect("a remembered line");
            self.lines.remove(&oldest);
        }
        Some(fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Return the line's count of repeats, or None if the line is dropped.
    fn log(repeats: &mut Repeats, subject: u64, held_ns: u64, now_s: u64) -> Option<u64> {
        match &repeats.allow(subject, Some(held_ns), now_s * SECOND, || {
            Some(Fields::new())
        })?[..]
        {
            [("repeats", Value::Plain(count))] => Some(count.parse().unwrap()),
            _ => Some(0),
        }
    }

    #[test]
    fn a_line_returns_after_a_minute_or_if_the_hold_has_doubled() {
        let repeats = &mut Repeats::default();
        let by_time = [0, 1, 59, 60, 120].map(|now_s| log(repeats, 0, 10, now_s));
        assert_eq!(by_time, [Some(0), None, None, Some(2), Some(0)]);
        let by_hold = [10, 5, 19, 20, 39].map(|held_ns| log(repeats, 1, held_ns, 120));
        assert_eq!(by_hold, [Some(0), None, None, Some(2), None]);
    }

    #[test]
    fn a_line_that_the_rate_limit_omits_is_not_remembered() {
        let repeats = &mut Repeats::default();
        assert!(repeats.allow(0_u64, Some(10), 0, || None).is_none());
        assert_eq!(log(repeats, 0, 10, 1), Some(0));
    }

    #[test]
    fn the_oldest_line_is_forgotten() {
        let repeats = &mut Repeats::default();
        for subject in 0..=REMEMBERED_MAX as u64 {
            assert_eq!(
                [subject; 2].map(|now_s| log(repeats, subject, 10, now_s)),
                [Some(0), None]
            );
        }
        assert_eq!(
            [1, 0].map(|subject| log(repeats, subject, 10, 1_000)),
            [Some(1), Some(0)]
        );
    }
}
