/** Tests which AsyncLocalStorage context the program's callbacks see. */

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { after, test } from "node:test";
import { createClient, type TicketingEvent } from "../src/index.js";
import { QUIET, Server } from "./server.js";

const storage = new AsyncLocalStorage<string>();
const server = await Server.start();
after(() => server[Symbol.asyncDispose]());

test("each event of a lazy client has a copy of the context in which it was created", async () => {
  const seen: unknown[] = [];
  const onEvent = ({ kind }: TicketingEvent) => {
    seen.push([kind, storage.getStore()]);
    storage.enterWith("an earlier event");
  };
  await using client = storage.run("start", () => createClient(server.url, { onEvent }));
  await storage.run("first request", () => client.withTicket("events", () => {}));
  await server.until(() => seen.length >= 3);
  assert.deepEqual(seen, [
    ["connected", "start"],
    ["granted", "start"],
    ["released", "start"],
  ]);
});

test("a lazy client doesn't report a later request's loss in the first one's context", async () => {
  const seen: Record<string, unknown> = {};
  const warn = () => {
    seen.warning = storage.getStore();
  };
  const logger = { ...QUIET, warn };
  await using client = storage.run("start", () => createClient(server.url, { logger }));
  await using other = createClient(server.url);
  await storage.run("first request", () => client.ping());
  await storage.run("later request", async () => {
    const block = client.withTicket("loss", async (ticket) => {
      ticket.signal.addEventListener("abort", () => {
        seen.listener = storage.getStore();
      });
      await (await other.adopt(`${ticket.token}:loss`)).release();
      await assert.rejects(ticket.extend());
    });
    await assert.rejects(block, { kind: "lost" });
  });
  assert.deepEqual(seen, { listener: "start", warning: "start" });
});

test("a call's own warning keeps the caller's context", async (t) => {
  const seen: unknown[] = [];
  const logger = { ...QUIET, warn: () => seen.push(storage.getStore()) };
  await using client = storage.run("start", () => createClient(server.url, { logger }));
  await storage.run("request", async () => {
    await using ticket = await client.acquire("own");
    t.mock.method(ticket, "release", () => Promise.reject(new Error("refused")));
  });
  assert.deepEqual(seen, ["request"]);
});
