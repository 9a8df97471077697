//! The Rust client's conformance adapter. It implements the line-based protocol in
//! conformance/ADAPTER.md.
//!
//! The async and blocking APIs share the command handlers in verbs.rs, which are written as
//! futures. With the blocking API, these futures never yield: each runs on its own thread and
//! completes in a single poll.

mod codec;
mod lines;
mod log;
#[macro_use]
mod options;
mod verbs;

use lines::{Answer, Fields, parse, show};
use std::collections::HashMap;
use std::io::{BufRead, Write};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};
use verbs::{Api, Verbs};

type Verb = Pin<Box<dyn Future<Output = Answer> + Send>>;

const WARNINGS_BYTES_MAX: usize = 4000;

/// Returns the lines that the clients have logged since the last `reset`.
fn warnings() -> MutexGuard<'static, Vec<String>> {
    static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());
    WARNINGS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A harness command that is still running, in either the foreground or the background.
#[derive(Clone)]
struct Call {
    answer: watch::Receiver<Option<Answer>>,
    abort: Option<AbortHandle>,
}

impl Call {
    async fn ended(&mut self) -> Answer {
        match self.answer.wait_for(Option::is_some).await {
            Ok(answer) => answer
                .clone()
                .unwrap_or_else(|| Answer::fail("a call without an answer")),
            Err(_) => Answer::err("cancelled"), // The task was dropped before it answered.
        }
    }
}

#[derive(Default)]
struct Adapter {
    verbs: Arc<Verbs>,
    calls: HashMap<String, Call>,
    started: Vec<Call>,
    baseline: Option<Vec<(&'static str, usize)>>,
}

impl Adapter {
    async fn run(&mut self, verb: &str, fields: Fields) -> Answer {
        match verb {
            "await" => return self.wait_for(&fields).await,
            "cancel" => {
                return match self.calls.get(&fields.word("as")).map(|call| &call.abort) {
                    Some(Some(abort)) => {
                        abort.abort();
                        Answer::ok()
                    }
                    Some(None) => Answer::unsupported(), // A thread that blocks can't be stopped.
                    None => Answer::fail("there is no background call of this name"),
                };
            }
            "warnings" => {
                let lines = warnings();
                let mut text = lines.join("\n").into_bytes();
                text.truncate(WARNINGS_BYTES_MAX);
                return Answer::ok()
                    .with("count", lines.len() as u64)
                    .with("text", text);
            }
            "leak_check" => return self.leak_check().await,
            "reset" => return self.reset(Duration::from_secs(5)).await,
            _ => {}
        }
        let Some(takes) = Verbs::accepted_fields(verb) else {
            return Answer::unsupported();
        };
        let known = |name: &str| {
            format!(" {takes} detach cancel_after_ms client as ").contains(&format!(" {name} "))
        };
        if let Some(name) = fields.names().find(|name| !known(name)) {
            return Answer::fail(&format!("{verb} takes no {name}"));
        }
        if verb == "open" && self.baseline.is_none() {
            self.baseline = Some(counts());
        }
        let api = self.verbs.api_of(&fields);
        let cancel_after = fields.number("cancel_after_ms").map(Duration::from_millis);
        if api == Api::Blocking && cancel_after.is_some() {
            return Answer::unsupported();
        }
        let (name, detach) = (fields.word("as"), fields.flag("detach"));
        let running = self.verbs.clone().run(verb.to_owned(), fields);
        let mut call = start(api, Box::pin(running), cancel_after).await;
        if !detach {
            return call.ended().await;
        }
        self.calls.insert(name, call.clone());
        self.started.push(call);
        Answer::ok()
    }

    async fn wait_for(&mut self, fields: &Fields) -> Answer {
        let Some(call) = self.calls.get_mut(&fields.word("as")) else {
            return Answer::fail("there is no background call of this name");
        };
        let within = Duration::from_millis(fields.number("timeout_ms").unwrap_or(30_000));
        timeout(within, call.ended())
            .await
            .unwrap_or_else(|_| Answer::err("pending"))
    }

    async fn reset(&mut self, bound: Duration) -> Answer {
        let deadline = Instant::now() + bound;
        for closing in self.verbs.closing() {
            self.started.push(start(closing.0, closing.1, None).await);
        }
        let mut late = 0;
        for call in &mut self.started {
            late += usize::from(
                tokio::time::timeout_at(deadline, call.ended())
                    .await
                    .is_err(),
            );
        }
        self.verbs.forget_all();
        self.calls.clear();
        self.started.clear();
        warnings().clear();
        if late > 0 {
            return Answer::fail(&format!("{late} calls did not end"));
        }
        Answer::ok()
    }

    async fn leak_check(&self) -> Answer {
        let Some(baseline) = &self.baseline else {
            return Answer::ok();
        };
        let deadline = Instant::now() + Duration::from_secs(2);
        loop {
            let mut answer = Answer::ok();
            let mut clean = true;
            for ((name, now), (_, before)) in counts().into_iter().zip(baseline) {
                clean &= now <= *before;
                answer = answer.with(name, now.saturating_sub(*before) as u64);
            }
            if clean || Instant::now() > deadline {
                return answer;
            }
            sleep(Duration::from_millis(10)).await;
        }
    }
}

/// Starts a harness command. With the blocking API, the command runs on its own thread. With the
/// async API, it runs as a task and is guaranteed to have started before this function returns.
async fn start(api: Api, mut verb: Verb, cancel_after: Option<Duration>) -> Call {
    let (sender, answer) = watch::channel(None);
    if api == Api::Blocking {
        let (started, thread) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let _ = started.send(std::fs::canonicalize("/proc/thread-self/stat"));
            let answer = match verb.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(answer) => answer,
                Poll::Pending => Answer::fail("a call of the blocking API has to be awaited"),
            };
            let _ = sender.send(Some(answer)); // The receiver may be gone.
        });
        if let Ok(Ok(stat)) = thread.recv() {
            wait_until_blocked(&stat);
        }
        return Call {
            answer,
            abort: None,
        };
    }
    let task = tokio::spawn(async move {
        let answer = verb.await;
        let _ = sender.send(Some(answer));
    });
    let abort = task.abort_handle();
    if let Some(after) = cancel_after {
        let abort = abort.clone();
        tokio::spawn(async move {
            sleep(after).await;
            abort.abort();
        });
    }
    tokio::task::yield_now().await;
    Call {
        answer,
        abort: Some(abort),
    }
}

/// Waits until a call's thread blocks or exits. This ensures that calls start in the order in which
/// the harness requested them.
fn wait_until_blocked(stat: &std::path::Path) {
    // Check twice, because a thread that is asleep at the first check may only be waiting briefly
    // for a mutex.
    for _ in 0..2 {
        std::thread::sleep(Duration::from_micros(200));
        while std::fs::read_to_string(stat).is_ok_and(|stat| !stat.contains(") S ")) {
            std::thread::sleep(Duration::from_micros(200));
        }
    }
}

fn counts() -> Vec<(&'static str, usize)> {
    let entries = |path: &str| std::fs::read_dir(path).into_iter().flatten().flatten();
    let is_socket = |entry: &std::fs::DirEntry| {
        std::fs::read_link(entry.path()).is_ok_and(|to| to.to_string_lossy().starts_with("socket:"))
    };
    vec![
        ("threads", entries("/proc/self/task").count()),
        ("tasks", Handle::current().metrics().num_alive_tasks()),
        (
            "sockets",
            entries("/proc/self/fd").filter(is_socket).count(),
        ),
    ]
}

async fn serve_commands(mut requests: mpsc::UnboundedReceiver<String>) {
    let mut adapter = Adapter::default();
    while let Some(line) = requests.recv().await {
        let (number, verb, fields) = parse(&line);
        let answer = match fields {
            Ok(fields) => adapter.run(&verb, fields).await,
            Err(why) => Answer::fail(&why),
        };
        let mut out = std::io::stdout().lock();
        let _ = writeln!(out, "{number} {}", show(&answer)).and_then(|()| out.flush());
    }
    adapter.reset(Duration::from_secs(2)).await;
}

fn main() {
    let _ = tracing::subscriber::set_global_default(log::Lines(|line| {
        eprintln!("ticketing: {line}");
        warnings().push(line);
    }));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .thread_keep_alive(Duration::from_millis(1))
        .build()
        .expect("a runtime");
    let (sender, requests) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                break;
            }
        }
    });
    runtime.block_on(serve_commands(requests));
    std::process::exit(0); // Whatever a client left behind must not keep the process alive.
}
