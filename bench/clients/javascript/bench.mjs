/**
 * Benchmarks the JavaScript client against ioredis, with and without auto-pipelining. See
 * ../README.md for arguments and output.
 */

import assert from "node:assert/strict";
import { Redis } from "ioredis";
import { connect } from "../../../clients/js/build/src/index.js";

const LEASE_MS = 60_000;
const WARM_UP_ROUNDS = 5; // The JIT compiler shares a core with the callers.
const [url, redisPort, rounds, seconds, callers, unlock, workSeconds] = process.argv.slice(2);
let workMs = 0; // The warm-up has no work, so that it makes enough calls.

function work() {
  if (workMs === 0) return;
  const until = performance.now() + workMs;
  while (performance.now() < until);
}

/**
 * Runs one acquire/release loop per caller, each on a separate key, and returns a one-line summary.
 */
async function measure(side, pair) {
  const times = [];
  const cpu = process.cpuUsage();
  const start = performance.now();
  const caller = async (key) => {
    let began = performance.now();
    do {
      await pair(key);
      const ended = performance.now();
      times.push(ended - began);
      began = ended;
    } while (began < start + seconds * 1000);
  };
  await Promise.all(Array.from({ length: Number(callers) }, (_, n) => caller(`orders/${n}`)));
  const { user, system } = process.cpuUsage(cpu);
  const pairs = times.length;
  const perSecond = pairs / ((performance.now() - start) / 1000);
  const sorted = Float64Array.from(times).sort();
  const quantiles = [0.5, 0.99].map((share) => sorted[Math.floor(pairs * share)] * 1000);
  return [side, ...[perSecond, (user + system) / pairs, ...quantiles].map((n) => n.toFixed(1))].join(" ");
}

const client = await connect(url);
const [plain, piped] = [false, true].map(
  (enableAutoPipelining) => new Redis({ port: Number(redisPort), enableAutoPipelining }),
);
const condition = unlock === "DELEX" ? ["IFEQ"] : [];

function lockIn(redis) {
  return async (key) => {
    work();
    assert.equal(await redis.set(key, key, "PX", LEASE_MS, "NX"), "OK");
    work();
    assert.equal(await redis.call(unlock, key, ...condition, key), 1);
  };
}

const sides = {
  ticketing: async (key) => {
    work();
    const ticket = await client.acquire(key, { leaseMs: LEASE_MS });
    work();
    await ticket.release();
  },
  ioredis: lockIn(plain),
  "ioredis-autopipeline": lockIn(piped),
};
for (let round = 1 - WARM_UP_ROUNDS; round <= rounds; round += 1) {
  if (round > 0) workMs = workSeconds * 1000;
  for (const [side, pair] of Object.entries(sides)) {
    const line = await measure(side, pair);
    if (round > 0) console.log(line);
  }
}
await client.close();
plain.disconnect();
piped.disconnect();
