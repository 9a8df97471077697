/** Runs a program that loses its tickets while it blocks its event loop. */

import assert from "node:assert/strict";
import { existsSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { block, eventually, type Runtime, run, type Server } from "./server.js";

// Each way has its own client. All of them continue in the turn of the last grant, after the stall.
const PROGRAM = `
  const terms = { leaseMs: 3_600_000 };
  const ways = {
    release: async (client, key, work) => (await client.acquire(key, terms).then(work)).release(),
    block: (client, key, work) => client.withTicket(key, terms, work),
    dispose: async (client, key, work) =>
      (await client.acquire(key, terms).then(work))[Symbol.asyncDispose](),
    aborted: async (client, key, work) => {
      const ticket = await client.acquire(key, terms).then(work);
      await ticket.release({ signal: AbortSignal.abort() }).catch(() => {});
      await ticket.release();
    },
    "unread-reply": (client, key, work) =>
      client.withTicket(key, terms, (ticket) => work(ticket, () => client.tryAcquire("a", terms))),
    "late-reply": (client, key, work) =>
      client.withTicket(key, terms, async (ticket) => {
        let late;
        await work(ticket, () => (late = client.tryAcquire("b", terms)));
        await late;
      }),
  };
  const references = [];
  const lastCalls = [];
  let resume;
  const stalled = new Promise((resolve) => (resume = resolve));
  async function work(ticket, lastCall) {
    references.push(ticket.token + ":" + ticket.key);
    lastCalls.push(lastCall);
    if (references.length === Object.keys(ways).length) {
      for (const call of lastCalls) call?.();
      fs.writeFileSync(file + ".new", references.join(" "));
      fs.renameSync(file + ".new", file);
      while (fs.existsSync(file)) block(10);
      resume();
    }
    await stalled;
    return ticket;
  }
  const outcomes = Object.entries(ways).map(async ([name, way]) => {
    const own = await connect(url, { logger: { debug() {}, info() {}, warn() {} } });
    const outcome = await way(own, name, work).then(() => "success", (error) => error.reason);
    await own.close();
    return name + " " + outcome;
  });
  console.log((await Promise.all(outcomes)).join("\\n"));`;

/**
 * Checks that each way of releasing reports the loss that `lose` causes during the stall. `lose`
 * gets the tickets' references.
 */
export async function expectLosses(
  server: Server,
  runtime: Runtime,
  lose: (references: string[]) => Promise<void>,
): Promise<void> {
  const file = join(server.folder, "stalled");
  const source = `const fs = await import("node:fs");
    const [url, file] = ${JSON.stringify([server.url, file])};
    await client.close();
    ${block}
    ${PROGRAM}`;
  const printed = run(server.url, source, { runtime });
  await eventually("the program stalls", () => existsSync(file));
  const references = readFileSync(file, "utf8").split(" ");
  await server.until(({ tickets }) => tickets === references.length + 2);
  await lose(references);
  rmSync(file);
  const outcomes = (await printed).trim().split("\n");
  assert.equal(outcomes.length, references.length);
  assert.deepEqual(
    outcomes.filter((outcome) => !outcome.endsWith(" not_held")),
    [],
  );
}
