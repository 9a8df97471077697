/** A program written against commit 62287ab7. It must keep working, so don't change it. */

import assert from "node:assert/strict";
import { connect } from "ticketing-client";

const missing = "ticketing+unix:///nonexistent/62287ab7";
const signal = AbortSignal.timeout(200);
const connecting = connect(missing, { connectForMs: 60_000, signal });
await assert.rejects(connecting, (error) => error === signal.reason);

await using client = await connect();
await using held = await client.acquire("62287ab7/job");
assert.ok(held.token);
