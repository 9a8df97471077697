/** Tests what reaches the server if a program ends without awaiting its releases. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { connect } from "../src/index.js";
import { makeCertificates } from "./certificates.js";
import { LONG_MS, type Runtime, run, runtimes, Server } from "./server.js";

const plain = await Server.start();
const file = (name: string) => join(plain.folder, name);
makeCertificates(plain.folder);
const secure = await Server.start([
  ...["--tls-cert", file("server.pem")],
  ...["--tls-key", file("server.key")],
]);
after(() => Promise.all([secure, plain].map((one) => one[Symbol.asyncDispose]())));

const KEYS = ["a", "b", "c"];
const HOLD = `const tickets = await Promise.all(keys.map((key) => client.acquire(key)));`;
const RELEASE = "for (const ticket of tickets) ticket.release();";
const WAIT = `await client.acquire("taken");
  client.acquire("taken").catch(() => {});
  await client.ping();`;
const TERMINATE = `setTimeout(() => {}, ${LONG_MS}); process.kill(process.pid, "SIGTERM");`;
const onSigterm = (handler: string) =>
  `process.once("SIGTERM", () => { ${handler} }); ${TERMINATE}`;
const BLOCKS = `const stop = new AbortController();
  const { signal } = stop;
  const aborted = new Promise((_, reject) => (signal.onabort = () => reject(signal.reason)));
  const blocks = keys.map((key) => client.withTicket(key, { signal }, () => aborted));
  await client.ping();`;
const README = readFileSync(new URL("../../README.md", import.meta.url), "utf8");
const RECIPE = /```js\n(process\.once\("SIGTERM".*?)```/s.exec(README)?.[1];

interface Ending {
  readonly source: string;
  /** Whether the first release is a lone call, which gets a write of its own. */
  readonly isFirstAlone: boolean;
  readonly endsWith?: number;
  readonly releaseOnClose?: boolean;
  readonly skipInDeno?: string;
}

const ENDINGS: Record<string, Ending> = {
  "process.exit() in a signal handler": {
    source: `${HOLD} ${onSigterm(`${RELEASE} process.exit();`)}`,
    isFirstAlone: true,
  },
  "process.exit() while an acquire waits": {
    source: `${HOLD} ${WAIT} ${onSigterm(`${RELEASE} process.exit();`)}`,
    isFirstAlone: false,
  },
  "an uncaught error": {
    source: `${HOLD} setTimeout(() => { ${RELEASE} throw "the uncaught error of a test"; });`,
    isFirstAlone: true,
    endsWith: 1,
    skipInDeno: "Deno has no exit event after an uncaught error",
  },
  "process.exit() after aborted blocks": {
    source: `${BLOCKS}
      setTimeout(() => stop.abort());
      await Promise.allSettled(blocks);
      process.exit();`,
    isFirstAlone: true,
  },
  "process.exit() after a close with releaseOnClose": {
    source: `${HOLD} ${onSigterm("client.close(); process.exit();")}`,
    isFirstAlone: false,
    releaseOnClose: true,
  },
  "the program's exit listener": {
    source: `${HOLD} process.on("exit", () => { ${RELEASE} }); ${onSigterm("process.exit();")}`,
    isFirstAlone: true,
  },
  "an exit listener that runs before the driver's": {
    source: `${HOLD}
      process.prependListener("exit", () => { ${RELEASE} });
      ${onSigterm("process.exit();")}`,
    isFirstAlone: true,
  },
  // The package signal-exit always runs its handlers last, as this listener does.
  "the last exit listener, while a cancel is queued": {
    source: `${HOLD}
      const stop = new AbortController();
      client.acquire("a", { signal: stop.signal }).catch(() => {
        process.on("exit", () => { ${RELEASE} });
        process.exit();
      });
      await client.ping();
      setTimeout(() => stop.abort());`,
    isFirstAlone: true,
  },
};

let programs = 0;

/** Runs a program, and returns which of its three keys and the key "new" are held afterwards. */
async function heldAfter(
  server: Server,
  runtime: Runtime,
  { source, endsWith, releaseOnClose }: Pick<Ending, "source" | "endsWith" | "releaseOnClose">,
): Promise<string[]> {
  const tls = server === secure ? { tls: { caFile: file("ca.pem") } } : {};
  const client = { keyPrefix: `${programs++}/`, leaseMs: 3_600_000, releaseOnClose, ...tls };
  const code = `const keys = ${JSON.stringify(KEYS)}; ${source}`;
  await run(server.url, code, { runtime, client, endsWith });
  await server.until(({ connections }) => connections === 0);
  await using observer = await connect(server.url, client);
  const keys = [...KEYS, "new"];
  const states = await Promise.all(keys.map((key) => observer.inspect(key)));
  return keys.filter((_, at) => states[at].holderCount > 0);
}

for (const { runtime, skip } of runtimes()) {
  for (const [transport, server] of Object.entries({ TCP: plain, TLS: secure })) {
    const where = `${runtime} over ${transport}`;

    for (const [name, ending] of Object.entries(ENDINGS)) {
      const options = { skip: skip || (runtime === "deno" && ending.skipInDeno) || false };
      test(`REQ-SHUT-EXIT: releases are sent at ${name}, in ${where}`, options, async () => {
        const held = await heldAfter(server, runtime, ending);
        // With TLS, Node and Deno send only the first write of a turn.
        const isCutShort = server === secure && runtime !== "bun" && ending.isFirstAlone;
        assert.deepEqual(isCutShort ? held.filter((key) => key !== "b" && key !== "c") : held, []);
      });
    }

    test(`an exit sends the releases around an acquire, but not it, in ${where}`, {
      skip,
    }, async () => {
      const handler = `tickets[0].release();
        client.acquire("new");
        tickets[1].release();
        tickets[2].release();
        process.exit();`;
      const source = `${HOLD} ${WAIT} ${onSigterm(handler)}`;
      assert.deepEqual(await heldAfter(server, runtime, { source }), []);
    });

    for (const [name, work] of Object.entries({
      tickets: `${HOLD} const stopWork = () => Promise.all(tickets.map((one) => one.release()));`,
      blocks: `${BLOCKS} const stopWork = () => (stop.abort(), Promise.allSettled(blocks));`,
    })) {
      test(`the README's SIGTERM handler frees three ${name}, in ${where}`, { skip }, async () => {
        const source = `${work} ${RECIPE} ${TERMINATE}`;
        assert.deepEqual(await heldAfter(server, runtime, { source }), []);
      });
    }

    test(`an exit sends the cancel of an aborted acquire, in ${where}`, { skip }, async () => {
      const source = `${HOLD} ${WAIT}
        const stop = new AbortController();
        const waiting = client.acquire("a", { signal: stop.signal });
        await client.ping();
        setTimeout(() => stop.abort());
        await waiting.catch(() => {});
        ${RELEASE}
        process.exit();`;
      // Without the cancel, the release passes the key on to the program's own waiter.
      assert.deepEqual(await heldAfter(server, runtime, { source }), []);
    });
  }
}

test("over TCP, an exit sends releases that no call waits for", async () => {
  const source = `${HOLD}
    for (const ticket of tickets) ticket.release({ signal: AbortSignal.abort() }).catch(() => {});
    process.exit();`;
  assert.deepEqual(await heldAfter(plain, "node", { source }), []);
});

test("an exit event in a process that goes on loses no request", async () => {
  const source = `${HOLD}
    const calls = [client.ping(), client.acquire("new"), ...tickets.map((one) => one.release())];
    process.emit("exit", 0);
    await Promise.all(calls);
    process.exit(0);`;
  assert.deepEqual(await heldAfter(plain, "node", { source }), ["new"]);
});
