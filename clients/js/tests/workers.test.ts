/** Tests what happens if a program passes a ticket to a worker. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "../src/index.js";
import { JobTicket } from "../src/job_ticket.js";
import { FakeTicket } from "../src/testing.js";
import { Server } from "./server.js";

test("cloning a ticket fails, and the error says what to pass instead", async () => {
  await using server = await Server.start();
  await using client = await connect(server.url);
  await using real = await client.acquire("k");
  await using job = new JobTicket(real, () => {});
  for (const ticket of [real, job, new FakeTicket(1n, "k")]) {
    assert.throws(() => structuredClone({ ticket }), /pass ticket\.token.*ticket\.handOver\(\)/);
  }
});
