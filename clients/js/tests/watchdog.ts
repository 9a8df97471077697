/**
 * Ends a test file that hangs, and names the test. `npm test` loads it into each file's process.
 * Node's own `--test-timeout` fails the test, but its file keeps running while a server is open.
 */

import { beforeEach } from "node:test";
import { LONG_MS } from "./server.js";

const LIMIT_MS = 5 * LONG_MS;

let current = "the setup";

const timer = setTimeout(() => {
  console.error(`"${current}", or something that it started, has not ended after ${LIMIT_MS} ms`);
  process.exit(1);
}, LIMIT_MS).unref();

beforeEach(({ name }) => {
  current = name;
  timer.refresh();
});
