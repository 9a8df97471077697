/** Tests releases that follow a time in which the client didn't read its socket. */

import { after, test } from "node:test";
import { block, run, Server } from "./server.js";
import { expectLosses } from "./stalled.js";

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

test("REQ-SCOPE-REPORT: a release reports a restart during a stall, also under fake timers", async () => {
  const fakeTimers = `(await import("node:test")).mock.timers.enable();`;
  await expectLosses(server, () => server.replace(), fakeTimers);
});
