/** Tests the clock, the deadline heap, and the validation of URLs, durations and labels. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { inspect } from "node:util";
import { SleepAwareClock } from "../src/clock.js";
import * as args from "../src/core/arguments.js";
import { Deadlines, NEVER } from "../src/core/deadlines.js";
import { givenLabel, makeLabel } from "../src/core/labels.js";
import { parseAddress, parseUrl } from "../src/core/urls.js";
import { connect, InvalidArgumentError, VERSION } from "../src/index.js";

test("REQ-URL-FORMS: valid URLs are parsed, and malformed ones rejected", () => {
  const read = (url: string) => parseUrl(url).endpoints.map(String);
  assert.deepEqual(read("ticketing://a"), ["a:5225"]);
  assert.deepEqual(read("TICKETING://a:1,[::1]:2,a:1/"), ["a:1", "[::1]:2"]);
  assert.deepEqual(read("ticketing+unix:///a%20b"), ["unix:/a b"]);
  assert.equal(parseUrl("ticketings://a").tls, true);
  for (const bad of [
    "a:1",
    "http://a",
    "ticketing://",
    "ticketing://a:0",
    "ticketing://a:65536",
    "ticketing://a:1/x",
    "ticketing://::1",
    "ticketing://[::1",
    "ticketing://a,,b",
    "ticketing+unix://a",
    "ticketing+unix:///%zz",
  ]) {
    assert.throws(() => parseUrl(bad), InvalidArgumentError, bad);
  }
  assert.equal(parseAddress("a"), undefined);
});

test("REQ-ERROR-PASSWORD: no error repeats a password", async () => {
  const urls = [
    "redis://:hunter2@localhost:6379/0",
    "user:hunter2@localhost",
    "https://localhost/?password=hunter2",
    "server=db;password=hunter2",
    "ticketing://user:hunter2@localhost",
    "ticketing://user:hunter2",
    "ticketing://localhost,hunter2=x",
    "ticketing://localhost?secret=hunter2",
    "ticketing://localhost/#hunter2",
    "ticketings://localhost/hunter2/",
    "ticketing+unix://user:hunter2@localhost/path",
  ];
  const refused: Parameters<typeof connect>[] = urls.map((url) => [url]);
  const wrongPlaces = [
    ["ticketing://localhost", "hunter2"],
    ["ticketings://localhost", { tls: "hunter2" }],
    ["ticketings://localhost", { tls: { keyPassword: Buffer.from("hunter2") } }],
    ["ticketing://localhost", { secret: "hunter2\n" }],
    ["ticketing://localhost", { secret: ["hunter2"] }],
  ];
  for (const args of [...refused, ...(wrongPlaces as never[])]) {
    const opening = connect(...args);
    await assert.rejects(opening, InvalidArgumentError);
    await assert.rejects(opening, (error) => !inspect(error).includes("hunter2"), `${args[0]}`);
  }
  assert.throws(() => parseUrl("http://localhost"), /http:\/\//);
  assert.throws(() => parseUrl("ticketing://localhost:99999"), /localhost:99999/);
});

test("REQ-ARGS-DURATION: durations round to a nanosecond, then up to a millisecond", () => {
  for (const [given, ms] of [
    [0, 0],
    [0.0000004, 0],
    [0.0000006, 1],
    [1, 1],
    [1.0000004, 1],
    [1.000001, 2],
    [29.999_999_9, 30],
    [4_294_967_294, 4_294_967_294],
  ]) {
    assert.equal(args.durationMs("x", given), ms, `${given}`);
  }
  for (const bad of [-1, -1e-9, Number.NaN, Number.POSITIVE_INFINITY, 4_294_967_294.5, "1", null]) {
    assert.throws(() => args.durationMs("x", bad as number), InvalidArgumentError, `${bad}`);
  }
  assert.throws(() => args.leaseMs(0.0000004), /at least 1 ms/);
  assert.equal(args.waitMs("forever"), 0xffffffff);
  assert.equal(args.waitMs(Number.POSITIVE_INFINITY), 0xffffffff);
  for (const huge of [Number.MAX_SAFE_INTEGER, Number.MAX_VALUE]) {
    assert.throws(() => args.waitMs(huge), /pass "forever" for no limit/);
  }
});

test("REQ-ARGS-SET: a set is sorted by unsigned bytes and deduplicated", () => {
  const keys = ["é", Buffer.of(0xc3), "z", "a", "ab", Buffer.from("a")];
  const wires = args
    .namedSet(keys, "")
    .map(({ wire }) => Buffer.from(wire, "latin1").toString("hex"));
  assert.deepEqual(wires, ["61", "6162", "7a", "c3", "c3a9"]);
  const bytes = Buffer.from("k");
  const [{ shown }] = args.namedSet([bytes], "");
  bytes[0] = 0;
  assert.deepEqual(shown, Uint8Array.of(0x6b)); // The program can't change it any more.
});

test("REQ-BYTES-LABEL: a label sanitises and truncates the name, and keeps its suffix", () => {
  const tail = ";javascript/0.1.0";
  const x = "x".repeat(63 - tail.length);
  for (const [name, text] of [
    ["a b\té😀", "a b_é😀"],
    ["\x7f\x85\ud800\ufffd", "___\ufffd"],
    [`${x}x`, `${x}x`],
    [`${x}xx`, `${x.slice(2)}…`],
    [`${x.slice(3)}請xx`, `${x.slice(3)}…`],
  ]) {
    assert.equal(`${Buffer.from(makeLabel(name, "0.1.0"))}`, text + tail);
  }
  assert.equal(`${Buffer.from(givenLabel("ä b"))}`, "ä b");
  for (const bad of ["", "a\n", "\x9f", "\ud800", Uint8Array.of(0xc3), "x".repeat(65)]) {
    assert.throws(() => givenLabel(bad), InvalidArgumentError);
  }
});

test("a hand-over reference preserves every byte of the key", () => {
  const all = String.fromCharCode(...Array.from({ length: 128 }, (_, at) => at * 2));
  assert.deepEqual(args.parseReference(args.formatReference(7n, all)), { token: 7n, key: all });
});

test("the clock goes on while the machine sleeps", () => {
  let [fine, coarse] = [1000, 90_000];
  const clock = new SleepAwareClock(
    () => fine,
    () => coarse,
  );
  const pass = (awakeMs: number, asleepMs: number) => {
    fine += awakeMs;
    coarse += awakeMs + asleepMs;
    return clock.nowMs();
  };
  assert.equal(pass(100, 0), 1100);
  assert.equal(pass(300, 20), 1400); // A tick of the coarse clock is not a suspend.
  assert.equal(pass(300, 60_000), 61_720);
  assert.equal(pass(300, 0), 62_020);
  assert.equal(pass(300, -5000), 62_320); // The clock never goes backwards.
});

test("a stall between the clock's readings counts once, and hides no later sleep", () => {
  // The clock is made with the first readings, and checked with the rest.
  for (let stalledReading = 1; stalledReading <= 8; stalledReading += 1) {
    let [awakeMs, asleepMs, readings] = [1000, 0, 0];
    const read = () => {
      if (++readings === stalledReading) awakeMs += 5000;
      return awakeMs;
    };
    const clock = new SleepAwareClock(read, () => 90_000 + read() + asleepMs);
    for (const sleepMs of [0, 0, 0, 0, 3000]) {
      awakeMs += 300;
      asleepMs += sleepMs;
      assert.equal(clock.nowMs(), awakeMs + asleepMs, `a stall at reading ${stalledReading}`);
    }
  }
});

test("deadlines come due in order, and stale entries are discarded", () => {
  const deadlines = new Deadlines();
  let state = 7;
  const random = () => {
    state = (state * 1103515245 + 12345) % 2 ** 31;
    return state % 1000;
  };
  const timed = Array.from({ length: 500 }, () => ({ dueMs: NEVER }));
  for (let turn = 0; turn < 20_000; turn += 1) {
    deadlines.set(timed[random() % 500], random() < 300 ? NEVER : random());
    if (turn % 97 === 0) {
      assert.equal(deadlines.next(), Math.min(NEVER, ...timed.map(({ dueMs }) => dueMs)));
    }
  }
  let last = -1;
  for (;;) {
    const dueMs = deadlines.next();
    const due = deadlines.popDue(1000);
    if (due === undefined) break;
    assert.ok(dueMs >= last);
    assert.equal(due.dueMs, NEVER);
    last = dueMs;
  }
  assert.ok(timed.every(({ dueMs }) => dueMs === NEVER));
});

test("messages escape the characters that hide or reorder text", () => {
  assert.equal(args.shown("注\u202e\u2028\n\u{e0041}é"), "'注\\u{202e}\\u{2028}\\n\\u{e0041}é'");
});

test("VERSION matches package.json", () => {
  const manifest = readFileSync(new URL("../../package.json", import.meta.url), "utf8");
  assert.equal(JSON.parse(manifest).version, VERSION);
  assert.equal(JSON.parse(manifest).dependencies, undefined);
});
