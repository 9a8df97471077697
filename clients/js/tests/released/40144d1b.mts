/** A program written against commit 40144d1b. It must keep working, so don't change it. */

import assert from "node:assert/strict";
import { connect, WaitTimeoutError } from "ticketing-client";

await using client = await connect();
await using held = await client.acquire("40144d1b/job");
assert.ok(held.token);
await assert.rejects(client.acquire("40144d1b/job", { waitTimeoutMs: 50 }), WaitTimeoutError);
