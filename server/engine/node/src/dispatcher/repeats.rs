//! Drops repeated lines about contended keys, so that one busy key can't use up the rate limit.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash};

use crate::SECOND;
use crate::logger::{Fields, Value};

/// For this long, a line about the same subject is a repeat, unless a slow hold has doubled.
const WINDOW_NS: u64 = 60 * SECOND;
/// More lines than the rate limits of these events allow in one window.
const REMEMBERED_MAX: usize = 600;
/// How many repeats about slow tickets are still logged. Each window without a line restores one.
const SPARE_MAX: u64 = 9;
/// These lines have a rate limit of their own, so that they can't hide another key's first.
const SPARE_LINES: &str = "spare_lines";

struct Line {
    logged_ns: u64,
    slow_ns: Option<u64>,
    /// How many lines have been dropped since this one.
    repeats: u64,
    /// How many repeats may still be logged.
    spare: u64,
}

#[derive(Default)]
pub(super) struct Repeats {
    /// The last line about each subject. Only the subject's hash is stored, because a set's keys
    /// can be large.
    lines: HashMap<u64, Line>,
}

impl Repeats {
    /// Like `Logger::allow`, but count and drop a repeat before it reaches the rate limit. `slow_ns`
    /// is the hold time, if the line is about a slow ticket. `rate_limit` gets the name of the
    /// allowance to use.
    pub fn allow(
        &mut self,
        allowance: &'static str,
        subject: impl Hash,
        slow_ns: Option<u64>,
        now: u64,
        rate_limit: impl FnOnce(&'static str) -> Option<Fields>,
    ) -> Option<Fields> {
        let subject = self.lines.hasher().hash_one((allowance, subject));
        let mut spare = SPARE_MAX;
        if let Some(last) = self.lines.get_mut(&subject) {
            let has_doubled = slow_ns
                .zip(last.slow_ns)
                .is_some_and(|(new, old)| new / 2 >= old);
            if now < last.logged_ns + WINDOW_NS && !has_doubled {
                if slow_ns.is_some() && last.spare > 0 && rate_limit(SPARE_LINES).is_some() {
                    last.spare -= 1;
                    return Some(Fields::new());
                }
                last.repeats += 1;
                return None;
            }
            let quiet_windows = (now.saturating_sub(last.logged_ns) / WINDOW_NS).saturating_sub(1);
            spare = spare.min(last.spare + quiet_windows);
        }
        let mut fields = rate_limit(allowance)?;
        let last = self.lines.insert(
            subject,
            Line {
                logged_ns: now,
                slow_ns,
                repeats: 0,
                spare,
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

    /// Return the line's count of repeats, or None if the line is dropped. No line is spare.
    fn log(repeats: &mut Repeats, subject: u64, held_ns: u64, now_s: u64) -> Option<u64> {
        match &repeats.allow("event", subject, Some(held_ns), now_s * SECOND, |name| {
            (name != SPARE_LINES).then(Fields::new)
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

    /// Return how many of 20 equal lines are logged.
    fn burst(repeats: &mut Repeats, slow_ns: Option<u64>, minute: u64) -> usize {
        let now = minute * 60 * SECOND;
        let log = |_| repeats.allow("event", 0, slow_ns, now, |_| Some(Fields::new()));
        (0..20).filter_map(log).count()
    }

    #[test]
    fn each_quiet_minute_restores_one_of_nine_spare_lines() {
        let repeats = &mut Repeats::default();
        let logged = [0, 1, 2, 6, 60].map(|minute| burst(repeats, Some(10), minute));
        assert_eq!(logged, [10, 1, 1, 4, 10]);
    }

    #[test]
    fn a_short_hold_gets_no_spare_line() {
        assert_eq!(burst(&mut Repeats::default(), None, 0), 1);
    }

    #[test]
    fn a_line_that_the_rate_limit_omits_is_not_remembered() {
        let repeats = &mut Repeats::default();
        assert!(
            repeats
                .allow("event", 0_u64, Some(10), 0, |_| None)
                .is_none()
        );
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
