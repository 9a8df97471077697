/**
 * Tests that the client keeps renewing a ticket while the program needs it, and stops once the
 * program has abandoned it.
 */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { type Client, connect, type TicketingEvent } from "../src/index.js";
import { eventually, LONG_MS, SAFE_LEASE_MS, Server } from "./server.js";

let server: Server;
before(async () => {
  server = await Server.start();
});
after(async () => {
  await server[Symbol.asyncDispose]();
});

setFlagsFromString("--expose-gc");
const collect = runInNewContext("gc") as () => void;

const RENEWED = { leaseMs: SAFE_LEASE_MS };

/** Connects a client, recording its warnings and the number of lease extensions per key. */
async function connectWatched() {
  const warnings: string[] = [];
  const extended = new Map<unknown, number>();
  const client = await connect({
    url: server.url,
    logger: { debug: () => {}, info: () => {}, warn: (text) => warnings.push(text) },
    onEvent: (event: TicketingEvent) => {
      if (event.kind !== "extended") return;
      extended.set(event.keys[0], (extended.get(event.keys[0]) ?? 0) + 1);
    },
  });
  return { client, warnings, extended };
}

test("REQ-TICKET-REACH: a grant that nobody receives ends with its lease", async () => {
  const { client, warnings } = await connectWatched();
  await using other = await connect(server.url);
  const holder = await other.acquire("k");
  const tooLate = async () => {
    assert.equal(await Promise.race([client.acquire("k", RENEWED), sleep(20, "late")]), "late");
  };
  await tooLate();
  await server.until(({ waiters }) => waiters === 1);
  await holder.release();
  const next = other.acquire("k", { waitTimeoutMs: LONG_MS });
  const isMissed = () => {
    collect();
    return warnings.length > 0;
  };
  await eventually("the ticket is missed", isMissed, 20);
  assert.match(warnings[0], /^the ticket for 'k' was dropped without release.* or use withTicket$/);
  await (await next).release();
  await client.close();
});

test("REQ-TICKET-REACH: an unreachable ticket is found even if the program makes no garbage", async () => {
  const code = `
    import { connect } from ${JSON.stringify(new URL("../src/index.js", import.meta.url))};
    const [client, other] = [await connect(${JSON.stringify(server.url)}), await connect(${JSON.stringify(server.url)})];
    await (async () => void (await client.acquire("k", ${JSON.stringify(RENEWED)})))();
    await other.acquire("k", { waitTimeoutMs: ${LONG_MS} });
    await client.close();
    await other.close();`;
  // Disable V8's memory reducer, which would otherwise trigger its own garbage collection a few
  // seconds after start-up.
  const flags = ["--no-memory-reducer", "--no-warnings", "--input-type=module"];
  await promisify(execFile)(process.execPath, [...flags, "-e", code], { timeout: 2 * LONG_MS });
});

/** Ways in which a program can keep using a lock after its ticket object has become unreachable. */
const HOLDERS: Record<string, (client: Client, key: string) => Promise<unknown>> = {
  "in a body that never ends": async (client, key) => {
    void client.withTicket(key, RENEWED, () => new Promise(() => {}));
  },
  "in a block that never ends": async (client, key) => {
    void (async () => {
      await using _ticket = await client.acquire(key, RENEWED);
      await new Promise(() => {});
    })();
  },
  "with a listener of its signal": async (client, key) => {
    const { signal } = await client.acquire(key, RENEWED);
    signal.addEventListener("abort", () => {});
  },
  "with a signal made of its signal": async (client, key) => {
    return AbortSignal.any([(await client.acquire(key, RENEWED)).signal]);
  },
  "with the promise of its ticket": async (client, key) => {
    const promise = client.acquire(key, RENEWED);
    return () => promise;
  },
  "with a function that releases it": async (client, key) => {
    const ticket = await client.acquire(key, RENEWED);
    return () => ticket.release();
  },
};

test("REQ-TICKET-REACH: garbage collection takes no lock from its holder", async () => {
  const watched = await connectWatched();
  const { warnings, extended } = watched;
  const keys = Object.keys(HOLDERS);
  const kept: unknown[] = [];
  const hold = async ({ client }: { client: Client }) => {
    for (const key of keys) kept.push(await HOLDERS[key](client, key));
  };
  await hold(watched);
  await server.until(({ tickets }) => tickets === keys.length);
  // Drop the reference to the client too, so that it is reachable only through its tickets.
  watched.client = undefined as never;
  const areRenewed = () => {
    collect();
    assert.deepEqual(warnings, []);
    return keys.every((key) => (extended.get(key) ?? 0) >= 2);
  };
  await eventually("every ticket is renewed twice", areRenewed, 100);
  assert.equal((await server.status()).tickets, keys.length);
  assert.equal(kept.length, keys.length);
});
