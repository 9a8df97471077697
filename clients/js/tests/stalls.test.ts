/** Tests releases that follow a time in which the client didn't read its socket. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { block, LONG_MS, run, Server } from "./server.js";

const server = await Server.start();
after(() => server[Symbol.asyncDispose]());

for (const [when, ending] of Object.entries({
  "just before process.exit()": "ticket.release(); process.exit();",
  "in an exit listener": `process.on("exit", () => ticket.release());`,
})) {
  test(`a lone release after a stall is sent ${when}`, async () => {
    const source = `const ticket = await client.acquire("${when}", { leaseMs: 3_600_000 });
      (${block})(50);
      ${ending}`;
    await run(server.url, source);
    await server.empty();
  });
}

test("a lone release after a stall is sent in a signal handler that ends the process", async () => {
  const source = `const ticket = await client.acquire("signalled", { leaseMs: 3_600_000 });
    process.once("SIGHUP", () => {
      ticket.release();
      process.kill(process.pid, "SIGHUP");
    });
    setTimeout(() => {}, ${LONG_MS});
    (${block})(50);
    process.kill(process.pid, "SIGHUP");`;
  await run(server.url, source, { endsWith: "SIGHUP" });
  await server.empty();
});

test("a block with a stall ends under fake timers that were installed before the import", async () => {
  const prelude = `(await import("node:test")).mock.timers.enable();`;
  const source = `await client.withTicket("faked", () => (${block})(50));
    console.log("ended");
    process.exit();`;
  assert.equal(await run(server.url, source, { prelude, flags: ["--no-warnings"] }), "ended\n");
});

test("close gives up on a held ticket under fake timers that were installed before the import", async () => {
  const prelude = `(await import("node:test")).mock.timers.enable();`;
  const source = `await client.acquire("unreleased");
    await client.close();
    console.log("closed");`;
  assert.equal(await run(server.url, source, { prelude, flags: ["--no-warnings"] }), "closed\n");
});
