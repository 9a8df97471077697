/** Tests the time limit of a look-up, with a fake `dns.lookup` and a fake `setTimeout`. */

import assert from "node:assert/strict";
import dns from "node:dns/promises";
import { mock, type TestContext, test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";

// The library keeps the timers that it finds when it is imported.
mock.timers.enable({ apis: ["setTimeout"] });
const { LookUps } = await import("../src/lookups.js");

async function pass(ms: number): Promise<void> {
  mock.timers.tick(ms);
  await turn();
}

/** Returns a client's look-ups, what they report, and a way to answer each query. */
function setUp(t: TestContext) {
  const answers: ((address: string) => void)[] = [];
  t.mock.method(dns, "lookup", () => {
    return new Promise((resolve) => answers.push((address) => resolve([{ address }])));
  });
  const reports: string[] = [];
  const lookUps = new LookUps({
    resolved: (host, addresses) => reports.push(`${host} is ${addresses}`),
    notResolved: (_host, { message }) => reports.push(message),
  });
  return { lookUps, reports, answers };
}

test("REQ-URL-RESOLVE: a look-up fails after 60 s, and its later answer is dropped", async (t) => {
  const { lookUps, reports, answers } = setUp(t);
  lookUps.need("a");
  lookUps.request("a");
  await pass(59_999);
  assert.equal(reports.length, 0);
  await pass(1);
  assert.deepEqual(reports.splice(0), ["the name 'a' was not resolved within 60000 ms"]);
  lookUps.need("a");
  lookUps.request("a");
  answers[0]("10.0.0.1");
  answers[1]("10.0.0.2");
  await turn();
  await pass(60_000);
  assert.deepEqual(reports, ["a is 10.0.0.2"]);
});

test("the queue goes on after a look-up that never ends, and the next has its own 60 s", async (t) => {
  const { lookUps, reports, answers } = setUp(t);
  for (const host of "ab") lookUps.request(host);
  await pass(60_000);
  await pass(10);
  assert.equal(answers.length, 2);
  await pass(59_999);
  answers[1]("10.0.0.2");
  await turn();
  assert.deepEqual(reports, ["the name 'a' was not resolved within 60000 ms", "b is 10.0.0.2"]);
});

test("the time in which a look-up may wait for a slot of Node's doesn't count", async (t) => {
  const { lookUps, reports, answers } = setUp(t);
  for (const host of "abc") {
    lookUps.need(host);
    lookUps.request(host);
  }
  for (const answer of answers.slice(0, 2)) {
    await pass(40_000);
    answer("10.0.0.1");
    await turn();
  }
  await pass(59_999);
  assert.deepEqual(reports.splice(0), ["a is 10.0.0.1", "b is 10.0.0.1"]);
  await pass(1);
  assert.deepEqual(reports, ["the name 'c' was not resolved within 60000 ms"]);
});
