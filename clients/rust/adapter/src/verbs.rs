//! Implements the harness commands for both of the client's public APIs, async and blocking.

use crate::Verb;
use crate::codec::{do_decode, do_encode, do_mac, do_nonce, do_proof};
use crate::lines::{Answer, Fields, Item};
use crate::options::{builder_of, duration, limit_fits};
use std::collections::HashMap;
use std::io::Write;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use ticketing::wire::Malformed;
use ticketing::wire::constants_gen::{HOLDER_LIMIT_SHARED, SPEC_DIGEST};
use ticketing::{Client, Error, Holder, Kind, Lost, Ticket, TicketRef, blocking};

const FEATURES: &str = "async,sync,detach,async:cancel,async:cancel_after,scope,async:scope_cancel,background,\
                        renewal,events,forget,slow_hook,tls,mtls,unix,ipv6,fractional,contend";
const ACQUIRING: &str =
    "key keys lease_ms lease_ns wait_ms wait_ns auto_extend limit shared try text";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Api {
    Async,
    Blocking,
}

#[derive(Clone)]
enum AnyClient {
    Async(Client),
    Blocking(blocking::Client),
}

#[derive(Clone)]
enum Handle {
    Async(TicketRef),
    Blocking(blocking::TicketRef),
}

/// A value that the adapter must not drop yet. It is either a ticket, which would be released if
/// dropped, or a future that completes when a ticket is lost.
enum Kept {
    Async { _ticket: Ticket },
    Blocking { _ticket: blocking::Ticket },
    Lost { _lost: Lost },
}

/// A ticket that the harness refers to by name. The ticket is owned either by this entry or by a
/// `with_ticket` call.
struct Named {
    handle: Handle,
    kept: Option<Kept>,
}

type Seen = Arc<Mutex<Vec<&'static str>>>;

#[derive(Default)]
struct Names {
    clients: HashMap<String, (AnyClient, Seen)>,
    opened: Vec<AnyClient>,
    tickets: HashMap<String, Named>,
    kept: Vec<Kept>,
}

/// Stores the harness's named clients and tickets, and implements the commands that use them.
#[derive(Default)]
pub struct Verbs {
    names: Mutex<Names>,
}

/// The reason a harness command failed.
pub enum Failure {
    Client(Error),
    Codec(Malformed),
    /// The `with_ticket` callback returned an error.
    Body,
    Answer(Answer),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Client(error)
    }
}

impl From<Malformed> for Failure {
    fn from(malformed: Malformed) -> Self {
        Self::Codec(malformed)
    }
}

impl Failure {
    fn answer(self) -> Answer {
        match self {
            Self::Client(error) => Answer::err(error.kind().as_str())
                .with("ended_by_server", u64::from(error.ended_by_server()))
                .with("text", error.to_string().into_bytes()),
            Self::Codec(malformed) => {
                Answer::err("malformed").with("text", malformed.to_string().into_bytes())
            }
            Self::Body => Answer::err("body"),
            Self::Answer(answer) => answer,
        }
    }
}

pub type Done = Result<Answer, Failure>;

pub fn bad_command(text: &str) -> Failure {
    Failure::Answer(Answer::fail(text))
}

impl Verbs {
    /// Returns the command-specific fields that a harness command accepts, or `None` if the command
    /// is unknown.
    pub fn accepted_fields(verb: &str) -> Option<String> {
        Some(match verb {
            "hello" | "ping" | "close" | "events" => String::new(),
            "encode" => "dir frame version client_id connection client_nonce mac label request_id wait_ms lease_ms key \
                         keys token acquire_id echo role keepalive_s fingerprint proof leader waited_ms reason code text \
                         limit holders waiters paused_ms oldest"
                .into(),
            "decode" => "dir frame wire".into(),
            "mac" => "secret greeting version client_id connection client_nonce label".into(),
            "proof" => "secret greeting client_nonce role keepalive_s fingerprint leader".into(),
            "nonce" => "seed connection".into(),
            "open" => "api url secret client_id seed label name key_prefix lease_ms wait_ms connect_for_ms \
                       reply_timeout_ms release_on_close event_delay_ms fingerprint tls_ca tls_cert tls_key \
                       tls_server_name lazy"
                .into(),
            "acquire" => ACQUIRING.into(),
            "scope" => format!("{ACQUIRING} hold_ms raise"),
            "contend" => format!("{ACQUIRING} times file"),
            "inspect" => "key text".into(),
            "adopt" => "reference lease_ms lease_ns auto_extend".into(),
            "release" | "hand_over" | "ticket" => "ticket".into(),
            "extend" => "ticket lease_ms lease_ns".into(),
            "wait_lost" => "ticket timeout_ms".into(),
            "forget" => "ticket keep".into(),
            _ => return None,
        })
    }

    pub async fn run(self: Arc<Self>, verb: String, fields: Fields) -> Answer {
        let below_zero = |item: &Item| matches!(item, Item::Number(number) if *number < 0);
        if fields
            .names()
            .any(|name| name.ends_with("_ms") && fields.items(name).iter().any(below_zero))
        {
            return Answer::unsupported(); // A std::time::Duration has no sign.
        }
        let done = match verb.as_str() {
            "acquire" | "scope" | "contend" if !limit_fits(&fields) => {
                Ok(Answer::err("invalid_argument"))
            }
            "hello" => Ok(Answer::ok()
                .with("protocol", 1)
                .with("language", "rust")
                .with("client", ticketing::VERSION)
                .with(
                    "runtime",
                    concat!("edition2024-", env!("CARGO_PKG_VERSION")),
                )
                .with("features", FEATURES)
                .with("digest", SPEC_DIGEST)),
            "encode" => do_encode(&fields),
            "decode" => do_decode(&fields),
            "mac" => do_mac(&fields),
            "proof" => do_proof(&fields),
            "nonce" => do_nonce(&fields),
            "open" => self.open(&fields).await,
            "acquire" => self
                .acquire(&fields)
                .await
                .and_then(|named| self.name(&fields, named)),
            "scope" => self.scope(&fields).await,
            "contend" => self.contend(&fields).await,
            "adopt" => self.adopt(&fields).await,
            "release" => self.release(&fields).await,
            "extend" => self.extend(&fields).await,
            "hand_over" => self.hand_over(&fields).await,
            "ticket" => self.ticket(&fields).map(|handle| ticket_answer(&handle)),
            "wait_lost" => self.wait_lost(&fields).await,
            "forget" => self.forget(&fields),
            "inspect" => self.inspect(&fields).await,
            "ping" => self.ping(&fields).await,
            "close" => match self.client(&fields) {
                Ok((client, _)) => Ok(close(client).await),
                Err(ended) => Err(ended),
            },
            "events" => self.client(&fields).map(|(_, seen)| {
                let kinds = std::mem::take(&mut *seen.lock().expect("the events"));
                Answer::ok().with("events", kinds.join(","))
            }),
            _ => Ok(Answer::unsupported()),
        };
        done.unwrap_or_else(Failure::answer)
    }

    fn names(&self) -> std::sync::MutexGuard<'_, Names> {
        self.names.lock().expect("the names")
    }

    pub fn api_of(&self, fields: &Fields) -> Api {
        let names = self.names();
        if fields.has("api") {
            return if fields.word("api") == "sync" {
                Api::Blocking
            } else {
                Api::Async
            };
        }
        if let Some(named) = names.tickets.get(&fields.word("ticket")) {
            return if matches!(named.handle, Handle::Blocking(_)) {
                Api::Blocking
            } else {
                Api::Async
            };
        }
        match names.clients.get(&or(fields.word("client"), "c")) {
            Some((AnyClient::Blocking(_), _)) => Api::Blocking,
            _ => Api::Async,
        }
    }

    fn client(&self, fields: &Fields) -> Result<(AnyClient, Seen), Failure> {
        let name = or(fields.word("client"), "c");
        self.names()
            .clients
            .get(&name)
            .cloned()
            .ok_or_else(|| bad_command(&format!("no client is named {name}")))
    }

    fn ticket(&self, fields: &Fields) -> Result<Handle, Failure> {
        let name = or(fields.word("ticket"), "t");
        let handle = self
            .names()
            .tickets
            .get(&name)
            .map(|named| named.handle.clone());
        handle.ok_or_else(|| bad_command(&format!("no ticket is named {name}")))
    }

    fn name(&self, fields: &Fields, named: Named) -> Done {
        let answer = ticket_answer(&named.handle);
        let mut names = self.names();
        let replaced = names.tickets.insert(or(fields.word("as"), "t"), named);
        names
            .kept
            .extend(replaced.and_then(|replaced| replaced.kept));
        Ok(answer)
    }

    fn forget(&self, fields: &Fields) -> Done {
        let handle = self.ticket(fields)?;
        if fields.word("keep") == "lost" {
            let lost = as_ref(&handle).lost();
            self.names().kept.push(Kept::Lost { _lost: lost });
        }
        let forgotten = self.names().tickets.remove(&or(fields.word("ticket"), "t"));
        drop(forgotten); // Outside the lock: dropping a ticket calls its client.
        Ok(Answer::ok())
    }

    pub fn closing(&self) -> Vec<(Api, Verb)> {
        let opened = self.names().opened.clone();
        opened
            .into_iter()
            .map(|client| {
                let api = if matches!(client, AnyClient::Async(_)) {
                    Api::Async
                } else {
                    Api::Blocking
                };
                (api, Box::pin(close(client)) as Verb)
            })
            .collect()
    }

    pub fn forget_all(&self) {
        let forgotten = std::mem::take(&mut *self.names());
        drop(forgotten); // Outside the lock: dropping tickets calls their clients.
    }

    async fn open(&self, fields: &Fields) -> Done {
        let seen = Seen::default();
        let hook = seen.clone();
        let delay = duration(fields, "event_delay").unwrap_or_default();
        let builder = builder_of(fields)?.on_event(move |event| {
            std::thread::sleep(delay);
            hook.lock().expect("the events").push(event.kind());
        });
        let client = match self.api_of(fields) {
            Api::Async if fields.flag("lazy") => AnyClient::Async(builder.connect_lazy()?),
            Api::Blocking if fields.flag("lazy") => {
                AnyClient::Blocking(builder.connect_lazy_blocking()?)
            }
            Api::Async => AnyClient::Async(builder.connect().await?),
            Api::Blocking => AnyClient::Blocking(builder.connect_blocking()?),
        };
        let mut names = self.names();
        names.opened.push(client.clone());
        names
            .clients
            .insert(or(fields.word("as"), "c"), (client, seen));
        Ok(Answer::ok())
    }

    async fn acquire(&self, fields: &Fields) -> Result<Named, Failure> {
        let held = || Failure::Answer(Answer::err("held"));
        let tries = fields.flag("try") && !fields.has("keys");
        let key = fields.bytes("key").unwrap_or_default();
        match self.client(fields)?.0 {
            AnyClient::Async(client) if tries => {
                let ticket = with_sharing!(
                    with_options!(client.try_acquire(key), fields, lease),
                    fields
                )
                .await?;
                Ok(hold(ticket.ok_or_else(held)?))
            }
            AnyClient::Async(client) => Ok(hold(acquire_of!(client, fields, false).await?)),
            AnyClient::Blocking(client) if tries => {
                let ticket = with_sharing!(
                    with_options!(client.try_acquire(key), fields, lease),
                    fields
                )
                .call()?;
                Ok(hold_blocking(ticket.ok_or_else(held)?))
            }
            AnyClient::Blocking(client) => {
                Ok(hold_blocking(acquire_of!(client, fields, false).wait()?))
            }
        }
    }

    async fn adopt(&self, fields: &Fields) -> Done {
        let reference = fields.word("reference");
        let named = match self.client(fields)?.0 {
            AnyClient::Async(client) => {
                hold(with_options!(client.adopt(reference), fields, lease).await?)
            }
            AnyClient::Blocking(client) => {
                hold_blocking(with_options!(client.adopt(reference), fields, lease).call()?)
            }
        };
        self.name(fields, named)
    }

    async fn release(&self, fields: &Fields) -> Done {
        match self.ticket(fields)? {
            Handle::Async(ticket) => ticket.release().await?,
            Handle::Blocking(ticket) => ticket.release()?,
        }
        Ok(Answer::ok())
    }

    async fn extend(&self, fields: &Fields) -> Done {
        let lease = duration(fields, "lease");
        let remaining = match self.ticket(fields)? {
            Handle::Async(ticket) => {
                ticket.extend(lease).await?;
                ticket.remaining()
            }
            Handle::Blocking(ticket) => {
                ticket.extend(lease)?;
                ticket.remaining()
            }
        };
        Ok(Answer::ok().with("remaining_ms", remaining.as_millis() as u64))
    }

    async fn hand_over(&self, fields: &Fields) -> Done {
        let reference = match self.ticket(fields)? {
            Handle::Async(ticket) => ticket.hand_over()?,
            Handle::Blocking(ticket) => ticket.hand_over()?,
        };
        Ok(Answer::ok().with("reference", reference))
    }

    async fn wait_lost(&self, fields: &Fields) -> Done {
        let within = Duration::from_millis(fields.number("timeout_ms").unwrap_or(30_000));
        let lost = match self.ticket(fields)? {
            Handle::Async(ticket) => tokio::time::timeout(within, ticket.lost()).await.ok(),
            Handle::Blocking(ticket) => ticket.wait_lost(within),
        };
        lost.filter(|error| error.kind() == Kind::Lost)
            .map(|_| Answer::ok())
            .ok_or_else(|| Failure::Answer(Answer::err("pending")))
    }

    async fn ping(&self, fields: &Fields) -> Done {
        match self.client(fields)?.0 {
            AnyClient::Async(client) => client.ping().await?,
            AnyClient::Blocking(client) => client.ping()?,
        }
        Ok(Answer::ok())
    }

    async fn inspect(&self, fields: &Fields) -> Done {
        let key = fields.bytes("key").unwrap_or_default();
        let found = match self.client(fields)?.0 {
            AnyClient::Async(client) => client.inspect(key).await?,
            AnyClient::Blocking(client) => client.inspect(key)?,
        };
        let numbers =
            |of: fn(&Holder) -> String| found.holders.iter().map(of).collect::<Vec<_>>().join(",");
        let texts = |of: fn(&Holder) -> &str| {
            found
                .holders
                .iter()
                .map(|one| of(one).into())
                .collect::<Vec<Vec<u8>>>()
        };
        Ok(Answer::ok()
            .with("holders", found.holder_count as u64)
            .with("waiters", found.waiter_count as u64)
            .with("paused_ms", found.paused_for.as_millis() as u64)
            .with("tokens", numbers(|holder| holder.token.to_string()))
            .with(
                "limits",
                numbers(|holder| {
                    holder
                        .limit
                        .unwrap_or(HOLDER_LIMIT_SHARED.into())
                        .to_string()
                }),
            )
            .with(
                "remaining_ms",
                numbers(|holder| holder.remaining.as_millis().to_string()),
            )
            .with("labels", texts(|holder| &holder.label))
            .with("names", texts(|holder| &holder.name)))
    }

    async fn scope(&self, fields: &Fields) -> Done {
        const NAMES: [&str; 3] = ["", "cancelled", "done"];
        let hold = Duration::from_millis(fields.number("hold_ms").unwrap_or_default());
        let ended = &AtomicU8::new(0);
        let finish = || {
            ended.store(2, Ordering::SeqCst);
            if fields.flag("raise") {
                Err(Failure::Body)
            } else {
                Ok(())
            }
        };
        let result = match self.client(fields)?.0 {
            AnyClient::Async(client) => {
                let scope = acquire_of!(client, fields, true).with_ticket(|ticket| async move {
                    ended.store(1, Ordering::SeqCst); // Stays set if the body is dropped while waiting.
                    self.name(
                        fields,
                        Named {
                            handle: Handle::Async(ticket),
                            kept: None,
                        },
                    )?;
                    tokio::time::sleep(hold).await;
                    finish()
                });
                scope.await
            }
            AnyClient::Blocking(client) => {
                acquire_of!(client, fields, true).with_ticket(|ticket| {
                    self.name(
                        fields,
                        Named {
                            handle: Handle::Blocking(ticket.handle()),
                            kept: None,
                        },
                    )?;
                    std::thread::sleep(hold);
                    finish()
                })
            }
        };
        let body = NAMES[usize::from(ended.load(Ordering::SeqCst))];
        match result {
            Ok(()) => Ok(Answer::ok().with("body", body)),
            Err(Failure::Client(error)) if error.kind() == Kind::Lost && !body.is_empty() => {
                Ok(Answer::err("lost").with("body", body))
            }
            Err(ended) => Err(ended),
        }
    }

    async fn contend(&self, fields: &Fields) -> Done {
        let path = fields.text("file").unwrap_or_default();
        for _ in 0..fields.number("times").unwrap_or_default() {
            match self.client(fields)?.0 {
                AnyClient::Async(client) => {
                    let ticket = acquire_of!(client, fields, true).await?;
                    count(&path, ticket.token())
                        .map_err(|error| bad_command(&error.to_string()))?;
                    ticket.release().await?;
                }
                AnyClient::Blocking(client) => {
                    let ticket = acquire_of!(client, fields, true).wait()?;
                    count(&path, ticket.token())
                        .map_err(|error| bad_command(&error.to_string()))?;
                    ticket.release()?;
                }
            }
        }
        Ok(Answer::ok())
    }
}

fn hold(ticket: Ticket) -> Named {
    Named {
        handle: Handle::Async(ticket.handle()),
        kept: Some(Kept::Async { _ticket: ticket }),
    }
}

fn hold_blocking(ticket: blocking::Ticket) -> Named {
    Named {
        handle: Handle::Blocking(ticket.handle()),
        kept: Some(Kept::Blocking { _ticket: ticket }),
    }
}

fn or(word: String, without: &str) -> String {
    if word.is_empty() {
        without.to_owned()
    } else {
        word
    }
}

async fn close(client: AnyClient) -> Answer {
    match client {
        AnyClient::Async(client) => client.close().await,
        AnyClient::Blocking(client) => client.close(),
    }
    Answer::ok()
}

/// Returns the underlying `TicketRef`, whose non-blocking methods are shared by the async and
/// blocking APIs.
fn as_ref(handle: &Handle) -> &TicketRef {
    match handle {
        Handle::Async(ticket) => ticket,
        Handle::Blocking(ticket) => ticket,
    }
}

fn ticket_answer(handle: &Handle) -> Answer {
    let ticket = as_ref(handle);
    Answer::ok()
        .with("key", ticket.key().to_vec())
        .with("keys", ticket.keys().to_vec())
        .with("token", ticket.token())
        .with("remaining_ms", ticket.remaining().as_millis() as u64)
        .with("lost", u64::from(ticket.is_lost()))
}

/// Increments the counter in the file at `path`, and appends the token to the matching `.tokens`
/// file.
fn count(path: &str, token: u64) -> std::io::Result<()> {
    let number: u64 = std::fs::read_to_string(path)?.trim().parse().unwrap_or(0); // An empty file counts as 0.
    std::fs::write(path, (number + 1).to_string())?;
    let mut tokens = std::fs::OpenOptions::new()
        .append(true)
        .create(true)
        .open(format!("{path}.tokens"))?;
    writeln!(tokens, "{token}")
}
