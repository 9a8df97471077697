import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "../src/index.js";

test("the error for a long socket path names the limit", async () => {
  const url = `ticketing+unix:///${"x".repeat(119)}`;
  await assert.rejects(connect(url), /at most 10\d bytes \(got 120\)/);
});
