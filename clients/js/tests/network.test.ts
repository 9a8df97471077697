/** Tests transports, server restarts, failures and the client's effect on process exit. */

import assert from "node:assert/strict";
import dns from "node:dns/promises";
import { once } from "node:events";
import { type AddressInfo, createServer, type Server as Listener } from "node:net";
import { join } from "node:path";
import { after, test } from "node:test";
import { AuthError, type ClientOptions, connect } from "../src/index.js";
import { LONG_MS, run, Server } from "./server.js";

const shared = await Server.start();
after(() => shared[Symbol.asyncDispose]());

async function takeOne(options: ClientOptions): Promise<void> {
  const client = await connect({ connectForMs: LONG_MS, ...options });
  await client.withTicket("a", () => {});
  await client.close();
}

test("REQ-URL-FORMS: the client connects over IPv6", async () => {
  await using server = await Server.start(["--listen", "[::1]:0"]);
  await takeOne({ url: server.url });
});

test("REQ-URL-FORMS: the client connects over a Unix socket", async () => {
  const path = join(shared.folder, "a b.sock");
  await using unix = await Server.start(["--listen", `unix:${path}`]);
  await takeOne({ url: `ticketing+unix://${encodeURI(path)}` });
  await unix.kill();
  const gone = connect(`ticketing+unix://${encodeURI(path)}`);
  await assert.rejects(gone, /unix:.*(no such socket|connection refused)/);
});

test("REQ-URL-RESOLVE: names are resolved", async (t) => {
  await takeOne({ url: `ticketing://localhost:${shared.port}` });
  t.mock.method(dns, "lookup", () =>
    Promise.reject(Object.assign(new Error(), { code: "ENOTFOUND" })),
  );
  await assert.rejects(connect("ticketing://no.such.host.invalid:1"), /does not resolve/);
});

test("REQ-CONNECT-AUTH: a wrong secret is an auth error that says what to do", async () => {
  await using server = await Server.start([], "a long enough secret");
  const { url } = server;
  await takeOne({ url, secret: "a long enough secret" });
  const wrong = connect({ url, secret: "another" });
  await assert.rejects(
    wrong,
    (e: Error) => e instanceof AuthError && /TICKETING_SECRET/.test(e.message),
  );
});

/** Starts a fake server that sends the given text, or stays silent if the text is empty. */
async function impostor(says: string): Promise<{ listener: Listener; url: string }> {
  const listener = createServer((socket) => {
    socket.on("error", () => {});
    if (says) socket.write(says);
  });
  await new Promise<void>((resolve) => listener.listen(0, "127.0.0.1", resolve));
  return { listener, url: `ticketing://127.0.0.1:${(listener.address() as AddressInfo).port}` };
}

test("REQ-ERROR-CAUSE: a failed connection has the OS error as its cause", async () => {
  await assert.rejects(connect("ticketing://127.0.0.1:1"), (error: Error) => {
    assert.equal((error.cause as NodeJS.ErrnoException | undefined)?.code, "ECONNREFUSED");
    return true;
  });
});

test("REQ-CONNECT-NEVER REQ-CONNECT-TIMEOUT: connect explains a closed port, a silent server and a wrong protocol", async () => {
  await assert.rejects(connect("ticketing://127.0.0.1:1"), /127\.0\.0\.1:1: connection refused/);
  for (const [says, text] of [
    ["", /no greeting within 3000 ms/],
    ["SSH-2.0-x\r\n", /no greeting from a ticketing server/],
  ] as const) {
    const { listener, url } = await impostor(says);
    await assert.rejects(connect(url), text);
    listener.close();
  }
});

test("REQ-RESEND-ALL REQ-RESEND-ONCE: a hundred waiting acquires survive a server restart", async () => {
  await using server = await Server.restartable();
  const logger = { debug: () => {}, info: () => {}, warn: () => {} };
  await using client = await connect({ url: server.url, logger });
  const holder = await client.acquire("k", { leaseMs: 600_000 });
  const settled = new Array(100).fill(0);
  const waiters = settled.map(async (_, n) => {
    const ticket = await client.acquire("k", { leaseMs: 600_000 });
    settled[n] += 1;
    await ticket.release();
  });
  await server.until((status) => status.waiters === 100);
  await server.kill();
  await server.restart();
  await Promise.all(waiters); // The server in memory mode has forgotten the holder.
  assert.deepEqual(settled, new Array(100).fill(1));
  assert.ok(holder.isLost);
  await server.empty();
});

test("an idle client lets its process end, a call keeps it alive", async () => {
  const server = shared;
  assert.equal(await run(server.url, "await client.acquire('a'); console.log('held')"), "held\n");
  await using client = await connect(server.url);
  const ticket = await client.acquire("b");
  const waiting = run(server.url, "const t = await client.acquire('b'); console.log(t.key)");
  await server.until(({ waiters }) => waiters === 1);
  await ticket.release();
  assert.equal(await waiting, "b\n");
});

test("garbage-collected tickets and clients cause a warning", async () => {
  const server = shared;
  const code = `
    import { setTimeout as sleep } from "node:timers/promises";
    const warn = (text) => console.log(text);
    const logger = { debug() {}, info() {}, warn };
    const keeper = await connect(${JSON.stringify(server.url)}, { logger });
    async function drop() {
      const other = await connect(${JSON.stringify(server.url)}, { logger });
      await other.withTicket("released", () => {});
      await keeper.acquire("dropped", { leaseMs: 60_000 });
    }
    await drop();
    for (let turn = 0; turn < 20; turn += 1) {
      gc();
      await sleep(20);
    }
    console.log(await client.tryAcquire("dropped") === null ? "still held" : "free");
    await keeper.close();`;
  const printed = await run(server.url, code, { flags: ["--expose-gc"] });
  const lines = printed
    .replace(/in [\d.]+ s/, "in N s")
    .replace(/, whose keys .*/, "")
    .trim()
    .split("\n");
  assert.deepEqual(lines.sort(), [
    "a client was dropped without close(); its tickets will expire",
    "still held",
    "the client was closed with 1 unreleased ticket ('dropped')",
    "the ticket for 'dropped' was dropped without release: its lease ends in N s. " +
      "Keep the ticket for as long as you need the lock, or use withTicket",
  ]);
});

test("a call keeps the process alive while there is no server, too", async () => {
  await using server = await Server.restartable();
  await using client = await connect(server.url, { releaseOnClose: true });
  await client.acquire("b");
  const waiting = run(server.url, "const t = await client.acquire('b'); console.log(t.key)");
  await server.until(({ waiters }) => waiters === 1);
  await server.kill();
  await server.restart();
  assert.equal(await waiting, "b\n");
});

test("REQ-CONNECT-ADDRESSES: an address that accepts but never greets is passed over", async (t) => {
  const frozen = createServer((socket) => socket.on("error", () => {}).resume());
  try {
    await once(frozen.listen(shared.port, "127.0.0.2"), "listening");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "EADDRNOTAVAIL") throw error;
    return t.skip("this system has only one loopback address");
  }
  t.after(() => frozen.close());
  t.mock.method(dns, "lookup", async () => [{ address: "127.0.0.2" }, { address: "127.0.0.1" }]);
  await takeOne({ url: `ticketing://nodes.test:${shared.port}` });
});
