//! Proves that a warm server reuses its memory for acquires, hand-offs and releases. The whole
//! event loop is counted, from reading a socket to writing one.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use ring::hmac;
use ticketing_node::dispatcher::MemoryDispatcher;
use ticketing_node::logger::{Level, Logger};
use ticketing_table::constants_gen::*;
use ticketingd::driver::os::socket::Socket;
use ticketingd::driver::{EventLoop, Server};
use ticketingd::settings::Settings;
use ticketingd::settings::sources::Given;

const IN_FLIGHT: usize = 250;
const GRANTED_BYTES: usize = 23;
const RELEASED_BYTES: usize = 11;
/// The server reads less at a time after a slow turn, so a buffer may first grow after the warm-up.
/// That happens only a few times, while one allocation for each batch of requests would make
/// hundreds.
const LATE_GROWTHS_MAX: usize = 16;

thread_local!(static ALLOCATIONS: Cell<usize> = const { Cell::new(0) });

struct Counting;

// SAFETY: both methods pass their arguments on to the system's allocator. The default `realloc` and
// `alloc_zeroed` call `alloc`, so they are counted too.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { System.dealloc(pointer, layout) };
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn frame(op: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    [&[op, 0, body.len() as u8], &body[..]].concat()
}

/// A server whose turns run in the test's thread.
struct Rig {
    server: Server<MemoryDispatcher<Socket>>,
    allocations: usize,
    requests: u64,
}

impl Rig {
    fn new() -> Self {
        let mut given = Given::default();
        for (flag, value) in [("listen", "127.0.0.1:0"), ("keepalive", "1h")] {
            given
                .add_flag(Given::setting_of_flag(flag).unwrap(), value)
                .unwrap();
        }
        let server = Server::in_memory(
            &Settings::load(&given).unwrap(),
            Logger::new(drop, std::time::SystemTime::now, false, Level::Info),
        )
        .unwrap();
        Rig {
            server,
            allocations: 0,
            requests: 0,
        }
    }

    fn receive(&mut self, mut client: &TcpStream, bytes: usize) -> Vec<u8> {
        let mut data = vec![0; bytes];
        let mut filled = 0;
        while filled < bytes {
            match client.read(&mut data[filled..]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    let before = ALLOCATIONS.get();
                    self.server.turn().unwrap();
                    self.allocations += ALLOCATIONS.get() - before;
                }
                read => {
                    filled += read
                        .ok()
                        .filter(|&read| read > 0)
                        .expect("an open connection")
                }
            }
        }
        data
    }

    fn connect(&mut self, id: u64) -> TcpStream {
        let mut client = TcpStream::connect(self.server.addresses()[0][0].to_string()).unwrap();
        client
            .set_nonblocking(true)
            .and_then(|()| client.set_nodelay(true))
            .unwrap();
        let greeting = self.receive(&client, GREETING_BYTES);
        let head = [&[PROTOCOL_VERSION][..], &id.to_be_bytes(), &[1; 20]].concat();
        let covered = [MAC_CONTEXT_CLIENT, &greeting, &head, b"test"].concat();
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b""), &covered);
        client
            .write_all(&frame(OP_HELLO, &[&head, mac.as_ref(), b"test"]))
            .unwrap();
        assert_eq!(self.receive(&client, 70)[0], REPLY_WELCOME);
        client
    }

    /// Send one request for each key. `words` has each request's token, or its wait and lease.
    fn send(&mut self, mut client: &TcpStream, op: u8, words: &[[u8; 8]], keys: &[Vec<u8>]) {
        let ids = self.requests + 1..;
        self.requests += keys.len() as u64;
        let frames = ids
            .zip(words)
            .zip(keys)
            .flat_map(|((id, word), key)| frame(op, &[&id.to_be_bytes(), word, key]));
        client.write_all(&frames.collect::<Vec<_>>()).unwrap();
    }

    fn tokens(&mut self, client: &TcpStream) -> Vec<[u8; 8]> {
        let grants = self.receive(client, IN_FLIGHT * GRANTED_BYTES);
        assert!(
            grants
                .chunks(GRANTED_BYTES)
                .all(|grant| grant[0] == REPLY_GRANTED)
        );
        grants
            .chunks(GRANTED_BYTES)
            .map(|grant| grant[11..19].try_into().unwrap())
            .collect()
    }

    /// Let the first client take new keys, which then pass through the queue of the others.
    fn pass_keys(&mut self, clients: &[TcpStream], key_bytes: impl Fn(usize) -> usize) {
        let key = |place: usize| {
            [
                &[place as u8][..],
                &self.requests.to_le_bytes(),
                &[b'k'; 64],
            ]
            .concat()
        };
        let keys: Vec<_> = (0..IN_FLIGHT)
            .map(|place| key(place)[..key_bytes(place)].to_vec())
            .collect();
        let wait_and_lease = [(3_600_000 << 32 | 3_600_000_u64).to_be_bytes(); IN_FLIGHT];
        self.send(&clients[0], OP_ACQUIRE, &wait_and_lease, &keys);
        let mut tokens = self.tokens(&clients[0]);
        for mut waiter in &clients[1..] {
            self.send(waiter, OP_ACQUIRE, &wait_and_lease, &keys);
            // The reply to this shows that the requests before it are in their queues.
            waiter
                .write_all(&frame(OP_RELEASE, &[&[1; 16], b"not held"]))
                .unwrap();
            assert_eq!(self.receive(waiter, RELEASED_BYTES)[0], REPLY_NOT_HELD);
        }
        for (place, holder) in clients.iter().enumerate() {
            self.send(holder, OP_RELEASE, &tokens, &keys);
            let replies = self.receive(holder, IN_FLIGHT * RELEASED_BYTES);
            assert!(
                replies
                    .chunks(RELEASED_BYTES)
                    .all(|reply| reply[0] == REPLY_RELEASED)
            );
            if let Some(next) = clients.get(place + 1) {
                tokens = self.tokens(next);
            }
        }
    }
}

/// Return the allocations for 100,000 immediate grants, 200,000 hand-offs and 300,000 releases.
fn allocations(key_bytes: impl Fn(usize) -> usize) -> usize {
    let mut rig = Rig::new();
    let clients = [1, 2, 3].map(|id| rig.connect(id));
    (0..40).for_each(|_| rig.pass_keys(&clients, &key_bytes));
    rig.allocations = 0;
    (0..100_000 / IN_FLIGHT).for_each(|_| rig.pass_keys(&clients, &key_bytes));
    rig.allocations
}

#[test]
fn keys_of_up_to_38_bytes_need_no_allocation() {
    let count = allocations(|place| 1 + place % 38);
    assert!(count <= LATE_GROWTHS_MAX, "{count} allocations");
}

#[test]
fn a_longer_key_needs_one() {
    let count = allocations(|_| 39);
    assert!(
        (100_000..=100_000 + LATE_GROWTHS_MAX).contains(&count),
        "{count} allocations"
    );
}
