//! Benchmarks the Rust client against redis-rs, which uses a multiplexed connection. See
//! ../../README.md for the arguments and output format.

use redis::aio::MultiplexedConnection;
use std::error::Error;
use std::time::{Duration, Instant};
use ticketing::Client;

const LEASE: Duration = Duration::from_secs(30);

type Failure = Box<dyn Error + Send + Sync>;

/// Returns the CPU time this process has used so far, in microseconds.
fn cpu_us() -> f64 {
    let text = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let after = text.rsplit(')').next().unwrap_or_default();
    let ticks: f64 = after
        .split_whitespace()
        .skip(11)
        .take(2)
        .filter_map(|field| field.parse::<f64>().ok())
        .sum();
    ticks * 10_000.0
}

/// How long a measurement lasts, and how long a caller computes before each call.
#[derive(Clone, Copy)]
struct Times {
    length: Duration,
    work: Duration,
}

impl Times {
    fn work(self) {
        if !self.work.is_zero() {
            let until = Instant::now() + self.work;
            while Instant::now() < until {}
        }
    }
}

/// Runs one measurement, and returns its line of results without the client's name.
async fn round<F>(callers: usize, caller: impl Fn(String) -> F) -> Result<String, Failure>
where
    F: Future<Output = Result<Vec<Instant>, Failure>> + Send + 'static,
{
    let (began, cpu) = (Instant::now(), cpu_us());
    let tasks: Vec<_> = (0..callers)
        .map(|at| tokio::spawn(caller(format!("orders/{at}"))))
        .collect();
    let mut times = Vec::new();
    for task in tasks {
        times.extend(task.await??.array_windows().map(|&[from, to]| to - from));
    }
    let pairs = times.len();
    let (per_s, cpu) = (
        pairs as f64 / began.elapsed().as_secs_f64(),
        (cpu_us() - cpu) / pairs as f64,
    );
    times.sort_unstable();
    let [p50, p99] = [50, 99].map(|percent| times[pairs * percent / 100].as_secs_f64() * 1e6);
    Ok(format!("{per_s:.0} {cpu:.2} {p50:.1} {p99:.1}"))
}

/// Returns the start time, followed by the time at which each pair ended.
async fn ours(client: Client, key: String, times: Times) -> Result<Vec<Instant>, Failure> {
    let mut ends = vec![Instant::now()];
    while ends[ends.len() - 1] < ends[0] + times.length {
        times.work();
        let ticket = client.acquire(key.as_bytes()).lease(LEASE).await?;
        times.work();
        ticket.release().await?;
        ends.push(Instant::now());
    }
    Ok(ends)
}

async fn theirs(
    mut connection: MultiplexedConnection,
    unlock: String,
    key: String,
    times: Times,
) -> Result<Vec<Instant>, Failure> {
    let condition = (unlock == "DELEX").then_some("IFEQ");
    let mut ends = vec![Instant::now()];
    while ends[ends.len() - 1] < ends[0] + times.length {
        times.work();
        let mut set = redis::cmd("SET");
        set.arg(&key)
            .arg(&key)
            .arg("NX")
            .arg("PX")
            .arg(LEASE.as_millis() as u64);
        let taken: Option<String> = set.query_async(&mut connection).await?;
        times.work();
        let deleted: u64 = redis::cmd(&unlock)
            .arg(&key)
            .arg(condition)
            .arg(&key)
            .query_async(&mut connection)
            .await?;
        if taken.is_none() || deleted != 1 {
            return Err("a key was not free, or no longer existed".into());
        }
        ends.push(Instant::now());
    }
    Ok(ends)
}

async fn compare(arguments: &[String]) -> Result<(), Failure> {
    let [_, url, redis_port, rounds, seconds, callers, unlock, work] = arguments else {
        return Err("arguments: URL REDIS_PORT ROUNDS SECONDS CALLERS UNLOCK WORK".into());
    };
    let (rounds, callers) = (rounds.parse::<u32>()?, callers.parse()?);
    let times = Times {
        length: Duration::from_secs_f64(seconds.parse()?),
        work: Duration::from_secs_f64(work.parse()?),
    };
    let client = Client::connect(url.as_str()).await?;
    let redis = redis::Client::open(format!("redis://127.0.0.1:{redis_port}/"))?;
    let connection = redis.get_multiplexed_async_connection().await?;
    for number in 0..=rounds {
        let mine = round(callers, |key| ours(client.clone(), key, times)).await?;
        let other = round(callers, |key| {
            theirs(connection.clone(), unlock.clone(), key, times)
        })
        .await?;
        if number > 0 {
            // The first round is only a warm-up.
            println!("ticketing {mine}\nredis-rs {other}");
        }
    }
    client.close().await;
    Ok(())
}

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().collect();
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder
        .worker_threads(1)
        .enable_all()
        .build()?
        .block_on(compare(&arguments))
}
