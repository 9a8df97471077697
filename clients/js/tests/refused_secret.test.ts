/** Tests `await using`, which the conformance adapter doesn't use, while the secret is refused. */

import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { AuthError, connect, LostError } from "../src/index.js";
import { eventually, QUIET, Server, UNIT_MS } from "./server.js";

test("REQ-BOUND-LATE: `await using` reports a loss although the secret is refused", async () => {
  await using first = await Server.restartable();
  await using client = await connect(first.url, { logger: QUIET });
  await using later = new AsyncDisposableStack();
  let second: Server | undefined;
  await assert.rejects(async () => {
    await using ticket = await client.acquire("k", { leaseMs: 20 * UNIT_MS });
    await first.kill();
    const address = `unix:${join(first.folder, "socket")}`;
    second = later.use(await Server.start(["--listen", address], "a-long-enough-secret"));
    await assert.rejects(client.ping(), AuthError);
    await eventually("the lease has ended", () => ticket.isLost);
  }, LostError);
  assert.ok(second, "the block ran");
});
