/** Tests how the client behaves inside a program: its start, its settings, its failures, its exit. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, createServer, connect as dial, Socket } from "node:net";
import { after, type TestContext, test } from "node:test";
import { ClientCore } from "../src/core/core.js";
import * as api from "../src/index.js";
import { LONG_MS, QUIET, run, SAFE_LEASE_MS, Server, UNIT_MS, variables } from "./server.js";

const { connect } = api;
const HOUR = { leaseMs: 3_600_000 };
const server = await Server.start();
after(() => server[Symbol.asyncDispose]());

/** Forwards connections to the server, and lets a test cut them and refuse new ones. */
async function proxy() {
  const sockets: Socket[] = [];
  const listener = createServer((near) => {
    if (made.refusals-- > 0) return void near.destroy();
    const far = dial(server.port, "127.0.0.1");
    for (const socket of [near, far]) sockets.push(socket.on("error", () => {}));
    near.pipe(far).pipe(near);
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  const made = {
    url: `ticketing://127.0.0.1:${(listener.address() as AddressInfo).port}`,
    refusals: 0,
    cut(refusals: number) {
      made.refusals = refusals;
      for (const socket of sockets.splice(0)) socket.destroy();
    },
    [Symbol.dispose]() {
      made.cut(0);
      listener.close();
    },
  };
  return made;
}

test("REQ-CONNECT-LAZY: a client can be created while no server answers", async () => {
  using way = await proxy();
  way.cut(Number.POSITIVE_INFINITY);
  await using client = api.createClient(way.url, { logger: QUIET });
  await assert.rejects(client.acquire("k", { waitTimeoutMs: UNIT_MS }), api.WaitTimeoutError);
  way.cut(0);
  assert.equal(await client.withTicket("k", ({ key }) => key), "k");
  assert.throws(() => api.createClient("http://host"), api.InvalidArgumentError);
});

test("REQ-URL-SPACE REQ-URL-EMPTY: white space around a URL is ignored", async () => {
  const url = ` ticketing://127.0.0.1:${server.port} , 127.0.0.1:${server.port}\r\n`;
  await (await connect(url, { connectForMs: LONG_MS })).close();
  using _ = variables({ TICKETING_URL: url, TICKETING_SECRET_FILE: " " });
  await (await connect({ connectForMs: LONG_MS })).close();
  await assert.rejects(connect("ticketing://a b"), ({ message }) => !message.includes("IPv6"));
  await assert.rejects(connect("ticketing://::1"), /IPv6/);
});

test("REQ-BOUND-QUEUED REQ-SHUT-OFFLINE: a block ends without a server, and close releases", async () => {
  using way = await proxy();
  await using client = await connect(way.url, { logger: QUIET, replyTimeoutMs: UNIT_MS });
  const block = client.withTicket("k", { leaseMs: LONG_MS / 2 }, () => {
    way.cut(Number.POSITIVE_INFINITY);
    return "done";
  });
  assert.equal(await block, "done");
  assert.equal((await server.status()).tickets, 1);
  way.cut(0);
  await client.close();
  await server.empty();
});

test("REQ-SCOPE-LEAVE: a block that has done its work survives a close during its release", async () => {
  using way = await proxy();
  const onEvent = ({ kind }: api.TicketingEvent) => kind === "disconnected" && client.close();
  const client: api.Client = await connect(way.url, { logger: QUIET, onEvent });
  const block = client.withTicket("k", { leaseMs: SAFE_LEASE_MS }, () => way.cut(1000));
  assert.equal(await block, undefined);
  await server.empty();
});

test("REQ-SHUT-EXIT REQ-SHUT-EXITONLY: an exit delivers queued releases, and no others", async () => {
  const source = `
    import { Socket } from "node:net";
    const [ended, held] = [await client.acquire("ended", ${JSON.stringify(HOUR)}), await client.acquire("held")];
    console.log(held.handOver());
    await client.acquire("working");
    const { write } = Socket.prototype;
    Socket.prototype.write = function () {
      Socket.prototype.write = write;
      this.destroy();
    };
    await ended.release({ signal: AbortSignal.abort() }).catch(() => {});`;
  await using own = await Server.start();
  await run(own.url, source);
  await using client = await connect(own.url);
  const keys = ["ended", "held", "working"];
  const tickets = await Promise.all(keys.map((key) => client.tryAcquire(key)));
  assert.deepEqual(tickets.map(Boolean), [true, false, false]);
});

test("REQ-HOST-DEATH: after an unexpected error, calls fail and tickets are lost", async (t) => {
  await using client = await connect(server.url, { logger: QUIET });
  const ticket = await client.acquire("crash", { leaseMs: SAFE_LEASE_MS });
  t.mock.method(ClientCore.prototype, "receive", () => {
    throw new RangeError("out of memory");
  });
  const closed = { kind: "closed", message: /out of memory/ };
  await assert.rejects(client.ping(), closed);
  await assert.rejects(client.acquire("k"), closed);
  assert.ok(ticket.signal.aborted);
});

/** Returns a list that gets the length of each write to the server. */
function writesIn(t: TestContext): number[] {
  const lengths: number[] = [];
  const { write } = Socket.prototype;
  t.mock.method(Socket.prototype, "write", function (this: Socket, ...all: [Uint8Array]) {
    if (this.remotePort === server.port) lengths.push(all[0].length);
    return write.apply(this, all);
  });
  return lengths;
}

test("a lone call is written at once, and further calls share one write", async (t) => {
  await using client = await connect(server.url);
  const writes = writesIn(t);
  const calls = [client.ping(), client.ping(), client.ping()];
  assert.equal(writes.length, 1);
  await Promise.all(calls);
  assert.equal(writes[1], 2 * writes[0]);
});

test("REQ-STOP-CLEAN: a lone call that is aborted at once leaves nothing behind", async () => {
  await using client = await connect(server.url);
  const stop = new AbortController();
  const acquiring = client.acquire("at once", { ...HOUR, signal: stop.signal });
  stop.abort();
  await assert.rejects(acquiring, { name: "AbortError" });
  await client.ping();
  assert.equal((await client.inspect("at once")).holderCount, 0);
});

test("close releases a ticket only after its holder has heard of the loss", async (t) => {
  const client = await connect(server.url, { releaseOnClose: true });
  const { signal } = await client.acquire("heard", HOUR);
  const writes = writesIn(t);
  const writesBefore = once(signal, "abort").then(() => writes.length);
  await client.close();
  assert.equal(await writesBefore, 0);
  assert.ok(writes.length > 0);
});

test("the client works if a tool such as msw relays its sockets", async (t) => {
  const connectReally = Socket.prototype.connect as (port: number, host: string) => Socket;
  t.mock.method(Socket.prototype, "connect", function (this: Socket, [, opened]: [never, never]) {
    const real = connectReally.call(new Socket(), server.port, "127.0.0.1");
    this._read = () => {};
    this._write = (data, _encoding, done) => real.write(data, done);
    real.once("connect", opened).on("data", (data) => this.push(data));
    return this.once("close", () => real.destroy());
  });
  await using client = await connect(server.url);
  assert.equal(await client.withTicket("relayed", ({ key }) => key), "relayed");
});

test("an aborted connect warns before it rejects, because an uncaught error ends the process", async () => {
  const code = `const { ClientCore } = await import("${new URL("../src/core/core.js", import.meta.url)}");
    const stop = new AbortController();
    const { disconnected } = ClientCore.prototype;
    ClientCore.prototype.disconnected = function (...given) {
      disconnected.apply(this, given);
      setImmediate(() => queueMicrotask(() => stop.abort()));
    };
    process.removeAllListeners("warning").on("warning", ({ message }) => console.log(message));
    const options = { connectForMs: ${LONG_MS}, signal: stop.signal };
    await connect("ticketing+unix://${server.folder}/none", options).catch(() => process.exit());`;
  assert.match(await run(server.url, code), /gave up connecting: .*no such socket/);
});
