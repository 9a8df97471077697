/** Relies on the context of events, which 967af443 changed. Don't change this program. */

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { createClient, type TicketingEvent } from "ticketing-client";

const storage = new AsyncLocalStorage<string>();
const seen = new Map<string, string | undefined>();
const onEvent = ({ kind }: TicketingEvent) => void seen.set(kind, storage.getStore());

await using client = storage.run("start", () => createClient({ onEvent }));
const inBlock = await storage.run("request", () =>
  client.withTicket("967af443/job", () => storage.getStore()),
);
await client.ping();
assert.equal(inBlock, "request");
assert.deepEqual([seen.get("connected"), seen.get("granted")], ["start", "start"]);
