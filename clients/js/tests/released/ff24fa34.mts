/** Uses `endedByServer` and events as JSON, which ff24fa34 added. Don't change this program. */

import assert from "node:assert/strict";
import { type Client, connect, createClient, WaitTimeoutError } from "ticketing-client";

const key = "ff24fa34/job";

async function isEndedByServer(client: Client): Promise<boolean> {
  try {
    await client.acquire(key, { waitTimeoutMs: 2000 });
  } catch (error) {
    if (!(error instanceof WaitTimeoutError)) throw error;
    return error.endedByServer;
  }
  assert.fail("acquired a held key");
}

const lines: string[] = [];
await using holder = await connect({ onEvent: (event) => lines.push(JSON.stringify(event)) });
await using other = await connect();
await using cutOff = createClient("ticketing+unix:///nonexistent/ff24fa34");
await using held = await holder.acquire(key);
assert.equal(await isEndedByServer(other), true);
assert.equal(await isEndedByServer(cutOff), false);
assert.ok(lines.some((line) => JSON.parse(line).token === String(held.token)));
