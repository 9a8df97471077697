/** Tests what the client says about its environment variables. No test connects. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { type ClientOptions, createClient } from "../src/index.js";
import { coreSettings, targetOf } from "../src/options.js";
import { ERROR_AUTH_FAILED } from "../src/wire/constants_gen.js";
import { Rig } from "./rig.js";
import { QUIET, variables } from "./server.js";

const UNSET = /; TICKETING_URL is unset, so the client tried the default address$/;

function rigOf(options: ClientOptions = {}): Rig {
  return new Rig(coreSettings(options, targetOf(options)));
}

function failureOf(rig: Rig): string {
  rig.open().disconnect("connection refused");
  return rig.opened.error.message;
}

test("REQ-URL-UNSET: only a failure at the default address names the variable", () => {
  assert.match(failureOf(rigOf()), UNSET);
  const url = "ticketing://127.0.0.1:5225";
  assert.doesNotMatch(failureOf(rigOf({ url })), /TICKETING_URL/);
  using _ = variables({ TICKETING_URL: url });
  assert.doesNotMatch(failureOf(rigOf()), /TICKETING_URL/);
});

test("REQ-URL-UNSET: a refused secret names the variable too", () => {
  const rig = rigOf().open();
  rig.greet();
  rig.refuse(ERROR_AUTH_FAILED);
  assert.equal(rig.opened.kind, "auth");
  assert.match(rig.opened.error.message, UNSET);
});

test("REQ-URL-UNSET: a call names the variable until the client has connected", () => {
  const rig = rigOf({ replyTimeoutMs: 10 });
  const failureOfPing = () => {
    const { outcome } = rig.ping();
    rig.untilConnecting();
    rig.disconnect("connection refused");
    rig.pass(10);
    return outcome.error.message;
  };
  assert.match(failureOfPing(), /connection refused; TICKETING_URL is unset/);
  rig.ready().pass(10_000);
  rig.disconnect();
  assert.match(failureOfPing(), /connection refused\)$/);
});

test("REQ-URL-PREFIXVARIABLE: a client warns if the variable differs from its prefix", async () => {
  async function warningsOf(value: string, keyPrefix?: string | Uint8Array): Promise<string[]> {
    using _ = variables({ TICKETING_KEY_PREFIX: value });
    const warnings: string[] = [];
    const logger = { ...QUIET, warn: (text: string) => warnings.push(text) };
    await createClient({ keyPrefix, logger }).close();
    return warnings;
  }
  await assert.rejects(warningsOf("staging/"), /InvalidArgumentError.* is 'staging\/', but/);
  assert.deepEqual(await warningsOf("staging/", ""), []);
  assert.deepEqual(await warningsOf("staging/", "a/"), [
    "TICKETING_KEY_PREFIX is 'staging/', but this client's key prefix is 'a/';" +
      " the client doesn't read that variable, so pass its value as keyPrefix",
  ]);
  assert.match(`${await warningsOf("é/ ", "é/")}`, /is 'é\/ ', but .* is 'é\/';/);
  assert.deepEqual(await warningsOf("", "a/"), []);
  assert.deepEqual(await warningsOf("é/", "é/"), []);
  assert.deepEqual(await warningsOf("é/", Buffer.from("é/")), []);
});

test("REQ-BYTES-CUTNAME: a client warns of a cut name, unless a label replaces it", async () => {
  using _ = variables({ TICKETING_NAME: "n".repeat(64) });
  const warnings: string[] = [];
  const logger = { ...QUIET, warn: (text: string) => warnings.push(text) };
  for (const label of [undefined, "l"]) await createClient({ label, logger }).close();
  assert.match(`${warnings}`, /^the name 'n{64}' is too long, .* 'n+…'; use at most \d+ bytes$/);
});
