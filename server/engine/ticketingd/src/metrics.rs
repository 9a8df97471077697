//! Renders `/metrics` in Prometheus's text format, with the names and descriptions from the spec.

mod definitions_gen;
mod node;

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use ticketing_node::dispatcher::{Dispatcher, Mode, Totals, close_reason};
use ticketing_table::constants_gen::{ERROR_FORBIDDEN, ERROR_LEASE_TOO_LONG, error};
use ticketing_table::counts::{ANSWERS, BOUNDS_NS, ENDS, Histogram, OPS, WAITS};
use ticketing_table::table::Table;

use self::definitions_gen::{self as m, Definition};
use crate::VERSION;
use crate::backend::Backend;

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The figures that only the driver knows.
#[derive(Default)]
pub struct Process {
    pub loop_lag_ns: u64,
    /// When the certificates expire as Unix time, by their use.
    pub expiries: Vec<(&'static str, u64)>,
    /// For each file that is watched, whether it can't be loaded.
    pub failing: BTreeMap<&'static str, bool>,
}

/// The text of the page, and the name of the metric that is being written.
#[derive(Default)]
struct Page {
    text: String,
    metric_name: &'static str,
}

impl Page {
    fn family(&mut self, name: &'static str, kind: &str, about: &str) -> &mut Self {
        self.metric_name = name;
        _ = writeln!(self.text, "# HELP {name} {about}\n# TYPE {name} {kind}");
        self
    }

    fn metric(&mut self, metric: Definition) -> &mut Self {
        self.family(metric.name, metric.kind, metric.about)
    }

    /// No label needs escaping, because none comes from a client.
    fn sample(&mut self, suffix: &str, labels: &[(&str, &str)], value: impl Display) {
        let labels: Vec<_> = labels
            .iter()
            .map(|(name, value)| format!("{name}=\"{value}\""))
            .collect();
        let labels = if labels.is_empty() {
            String::new()
        } else {
            format!("{{{}}}", labels.join(","))
        };
        _ = writeln!(self.text, "{}{suffix}{labels} {value}", self.metric_name);
    }

    fn is(&mut self, value: impl Display) {
        self.sample("", &[], value);
    }

    fn by(&mut self, label: &str, values: impl IntoIterator<Item = (impl Display, impl Display)>) {
        for (name, value) in values {
            self.sample("", &[(label, &name.to_string())], value);
        }
    }

    fn histogram(&mut self, labels: &[(&str, &str)], histogram: &Histogram) {
        self.buckets(labels, &BOUNDS_NS, &histogram.counts, histogram.sum_ns);
    }

    fn buckets(
        &mut self,
        labels: &[(&str, &str)],
        bounds_ns: &[u64],
        counts: &[u64],
        sum_ns: u128,
    ) {
        // A bound is a label, so it must be spelled as the reference spells it: 1.0, not 1.
        let bounds = bounds_ns
            .iter()
            .map(|&ns| format!("{:?}", seconds(ns)))
            .chain(["+Inf".into()]);
        let mut total = 0;
        for (bound, count) in bounds.zip(counts) {
            total += count;
            self.sample(
                "_bucket",
                &[&[("le", bound.as_str())], labels].concat(),
                total,
            );
        }
        self.sample("_count", labels, total);
        self.sample("_sum", labels, sum_ns as f64 / 1e9);
    }
}

fn seconds(ns: u64) -> f64 {
    ns as f64 / 1e9
}

/// Return the page without its last line ending. `usage` has the name, description and value
/// of each metric that the operating system supplies.
pub fn render(
    core: &impl Backend,
    process: &Process,
    usage: &[(&'static str, &str, f64)],
    now: u64,
) -> String {
    let mut page = Page::default();
    let dispatcher = core.view();
    server(&mut page, core, process, now);
    let totals = dispatcher.mode.totals();
    requests(&mut page, &totals);
    table(
        &mut page,
        dispatcher.table(),
        dispatcher.mode.table_time(now),
    );
    connections(&mut page, dispatcher, &totals);
    if let Some(node) = core.report(now) {
        node::write(&mut page, &node, now);
    }
    for &(name, about, value) in usage {
        page.family(
            name,
            if name.ends_with("_total") {
                "counter"
            } else {
                "gauge"
            },
            about,
        )
        .is(value);
    }
    page.text.pop();
    page.text
}

fn server(page: &mut Page, core: &impl Backend, process: &Process, now: u64) {
    let dispatcher = core.view();
    let pause = core.pause(now);
    page.metric(m::BUILD_INFO);
    page.sample("", &[("engine", "ticketingd"), ("version", VERSION)], 1);
    let limits = &dispatcher.limits;
    let counted = [
        ("connections", limits.connections),
        ("handshakes", limits.handshakes),
        ("waiters_per_key", limits.waiters_per_key),
        ("waiters", limits.waiters),
        ("held_keys", limits.held_keys),
        ("unsent_bytes", limits.unsent_bytes),
    ];
    page.metric(m::LIMIT).by("resource", counted);
    page.by(
        "resource",
        [("lease_seconds", limits.max_lease_ms as f64 / 1e3)],
    );
    page.metric(m::LOOP_LAG_SECONDS);
    page.is(seconds(process.loop_lag_ns));
    page.metric(m::DRAINING)
        .is(u8::from(dispatcher.is_draining));
    page.metric(m::READY)
        .is(u8::from(core.not_ready(now).is_none()));
    page.metric(m::GRANTS_PAUSED_SECONDS);
    page.by("reason", [(pause.reason, seconds(pause.left_ns))]);
    if !process.failing.is_empty() {
        page.metric(m::RELOAD_FAILING);
        page.by(
            "file",
            process
                .failing
                .iter()
                .map(|(&file, &is_failing)| (file, u8::from(is_failing))),
        );
    }
    if !process.expiries.is_empty() {
        page.metric(m::CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS)
            .by("use", process.expiries.clone());
    }
}

fn requests(page: &mut Page, counts: &Totals) {
    page.metric(m::REQUESTS_TOTAL);
    for (op, answers) in OPS.into_iter().zip(counts.results) {
        for (result, count) in ANSWERS.into_iter().zip(answers) {
            // Prometheus sees no increase in a series that first appears with its first events.
            let starts_at_zero = matches!(
                (op, result),
                ("acquire", "granted")
                    | ("release", "released")
                    | ("acquire" | "acquire_set" | "acquire_limited", "overloaded")
            );
            if count > 0 || starts_at_zero {
                page.sample("", &[("op", op), ("result", result)], count);
            }
        }
    }
    page.metric(m::GRANTS_TOTAL);
    page.by(
        "path",
        [
            ("immediate", counts.grants - counts.handoffs),
            ("handoff", counts.handoffs),
        ],
    );
    page.metric(m::TICKETS_ENDED_TOTAL)
        .by("reason", ENDS.into_iter().zip(counts.ended));
    page.metric(m::WAIT_SECONDS);
    for (result, histogram) in WAITS.into_iter().zip(&counts.waits) {
        page.histogram(&[("result", result)], histogram);
    }
    page.metric(m::HOLD_SECONDS).histogram(&[], &counts.hold);
}

fn table(page: &mut Page, table: &Table, now: u64) {
    page.metric(m::TICKETS).is(table.tickets.len());
    page.metric(m::SHARED_TICKETS).is(table.sharing.tickets);
    page.metric(m::TABLE_VERSION).is(table.version);
    page.metric(m::HELD_KEYS).is(table.held_keys);
    page.metric(m::OLDEST_TICKET_AGE_SECONDS);
    page.is(seconds(
        table
            .oldest_began_ns()
            .map_or(0, |began_ns| now.saturating_sub(began_ns)),
    ));
    page.metric(m::STUCK_TICKETS).is(table.stuck(0).count());
    page.metric(m::WAITERS);
    page.by(
        "state",
        [
            ("attached", table.attached),
            ("held_back", table.held_back),
            ("detached", table.detached),
        ],
    );
    let longest = table
        .queues
        .iter()
        .map(|(_, queue)| queue.len())
        .max()
        .unwrap_or(0);
    page.metric(m::LONGEST_QUEUE_WAITERS).is(longest);
    let oldest_ns = table
        .oldest_arrived_ns()
        .map_or(0, |arrived_ns| now.saturating_sub(arrived_ns));
    page.metric(m::OLDEST_WAITER_AGE_SECONDS);
    page.is(seconds(oldest_ns));
}

fn connections<S>(page: &mut Page, dispatcher: &Dispatcher<S, impl Mode>, totals: &Totals) {
    let counters = &dispatcher.counters;
    let mut errors = counters.errors.clone();
    errors.insert(ERROR_LEASE_TOO_LONG, totals.leases_too_long);
    *errors.entry(ERROR_FORBIDDEN).or_default() += totals.forbidden;
    let errors = (0..=u8::MAX)
        .filter_map(|code| Some((error(code)?.0, errors.get(&code).copied().unwrap_or(0))));
    page.metric(m::ERRORS_TOTAL).by("code", errors);
    page.metric(m::CONNECTIONS);
    for (&(version, transport, language), count) in
        counters.welcomed.iter().filter(|&(_, &count)| count > 0)
    {
        page.sample(
            "",
            &[
                ("language", language),
                ("protocol", &version.to_string()),
                ("transport", transport),
            ],
            count,
        );
    }
    let by_secret = dispatcher.connections_by_secret();
    if !by_secret.is_empty() {
        page.metric(m::SECRET_CONNECTIONS);
        page.by("secret", by_secret);
    }
    page.metric(m::HANDSHAKES).is(dispatcher.handshakes.len());
    for (metric, mut reasons) in [
        (m::CONNECTIONS_CLOSED_TOTAL, counters.closed.clone()),
        (
            m::HANDSHAKE_FAILURES_TOTAL,
            counters.handshake_failures.clone(),
        ),
    ] {
        for reason in (0..=u8::MAX).filter_map(close_reason) {
            reasons.entry(reason).or_default();
        }
        page.metric(metric).by("reason", reasons);
    }
    page.metric(m::RECEIVED_BYTES_TOTAL)
        .is(counters.received_bytes);
    page.metric(m::SENT_BYTES_TOTAL).is(counters.sent_bytes);
}
