/** Tests the order of look-ups, with a fake `dns.lookup`. */

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { execFile } from "node:child_process";
import dns from "node:dns/promises";
import { type TestContext, test } from "node:test";
import { promisify } from "node:util";
import { connect, createClient } from "../src/index.js";
import { LookUps } from "../src/lookups.js";
import { eventually, LONG_MS, QUIET } from "./server.js";

/** A name server that answers when the test says so. */
class Resolver {
  readonly asked: string[] = [];
  readonly #running = new Map<string, () => void>();

  constructor(t: TestContext) {
    t.mock.method(dns, "lookup", (host: string) => {
      this.asked.push(host);
      return new Promise((resolve) => {
        this.#running.set(host, () => resolve([{ address: "127.0.0.1" }]));
      });
    });
  }

  /** Waits until a name is looked up, and answers. */
  async answer(host: string): Promise<void> {
    await eventually(`${host} is looked up`, () => this.#running.has(host));
    this.#running.get(host)?.();
    this.#running.delete(host);
  }
}

function lookUps(onReport: (host: string) => void = () => {}): LookUps {
  return new LookUps({ resolved: onReport, notResolved: onReport });
}

test("REQ-NAMES-REFRESH: clients take turns in the background, but no attempt waits", async (t) => {
  const resolver = new Resolver(t);
  const reported: string[] = [];
  const [one, other] = [0, 1].map(() => lookUps((host) => reported.push(host)));
  one.request("a");
  for (const host of ["b", "c"]) other.request(host);
  one.request("d");
  await eventually("a is looked up", () => resolver.asked.length > 0);
  one.need("e");
  one.request("e");
  other.need("c");
  other.need("c");
  assert.deepEqual(resolver.asked, ["a", "e", "c"]);
  for (const host of "ecab") await resolver.answer(host);
  one.request("e"); // No attempt needs this name any more.
  assert.deepEqual(resolver.asked, [..."aecb"]);
  for (const host of "de") await resolver.answer(host);
  await eventually("all are reported", () => reported.length === 6);
  assert.deepEqual([resolver.asked, reported], [[..."aecbde"], [..."ecabde"]]);
});

test("REQ-SHUT-ENDS: close drops only that client's queued look-ups", async (t) => {
  const resolver = new Resolver(t);
  const [closing, staying] = [lookUps(), lookUps()];
  for (const host of ["a", "b"]) closing.request(host);
  staying.request("c");
  await eventually("a is looked up", () => resolver.asked.length > 0);
  closing.close();
  for (const host of "ac") await resolver.answer(host);
  assert.deepEqual(resolver.asked, ["a", "c"]);
});

test("the queue goes on after a failure, under fake timers, in each client's context", async (t) => {
  t.mock.method(dns, "lookup", () => {
    throw new Error("no such name");
  });
  const storage = new AsyncLocalStorage<string>();
  const contexts: unknown[] = [];
  const ask = () => lookUps(() => contexts.push(storage.getStore())).request("a");
  t.mock.timers.enable({ apis: ["setTimeout"] });
  for (const context of ["one", "other"]) storage.run(context, ask);
  await new Promise((resolve) => setImmediate(resolve));
  t.mock.timers.reset();
  await eventually("both are reported", () => contexts.length === 2);
  assert.deepEqual(contexts, ["one", "other"]);
});

test("queued look-ups don't keep the process alive", async () => {
  const code = `import dns from "node:dns/promises";
    import { LookUps } from ${JSON.stringify(new URL("../src/lookups.js", import.meta.url))};
    dns.lookup = () => new Promise((resolve) => setTimeout(resolve, 50, []));
    const lookUps = new LookUps({ notResolved: (host) => console.log(host) });
    for (let host = 1; host <= 20; host += 1) lookUps.request(String(host));`;
  const flags = ["--input-type=module", "-e", code];
  const { stdout } = await promisify(execFile)(process.execPath, flags, { timeout: LONG_MS });
  assert.match(stdout, /^1\n/);
  assert.doesNotMatch(stdout, /20/);
});

test("REQ-URL-RESOLVE: every failure of a look-up is reported", async (t) => {
  t.mock.method(dns, "lookup", (host: string) => {
    if (host === "throws.test") throw new Error("a broken resolver");
    return host === "empty.test" ? Promise.resolve([]) : Promise.reject(new Error("no such name"));
  });
  await assert.rejects(
    connect("ticketing://throws.test,empty.test,gone.test", { connectForMs: 0 }),
    /a broken resolver.*'empty.test' has no address.*no such name/,
  );
});

test("REQ-SHUT-ENDS: a client's attempt skips the queue, and close doesn't wait for it", async (t) => {
  const resolver = new Resolver(t);
  lookUps().request("slow.test");
  const client = createClient("ticketing://node.test:1", { logger: QUIET });
  const pinged = assert.rejects(client.ping(), { kind: "closed" });
  await eventually("both are looked up", () => resolver.asked.length === 2);
  await client.close();
  await pinged;
  for (const host of ["node.test", "slow.test"]) await resolver.answer(host);
});

test("the time limit of a look-up doesn't keep the process alive", async () => {
  const code = `import dns from "node:dns/promises";
    import { LookUps } from ${JSON.stringify(new URL("../src/lookups.js", import.meta.url))};
    dns.lookup = () => new Promise(() => console.log("asked"));
    new LookUps({ notResolved: () => console.log("failed") }).request("a");`;
  const flags = ["--input-type=module", "-e", code];
  const { stdout } = await promisify(execFile)(process.execPath, flags, { timeout: LONG_MS });
  assert.equal(stdout, "asked\n");
});
