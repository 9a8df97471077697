/**
 * Tests that the README's first example matches the file in `examples/` and prints the documented
 * output.
 */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import * as api from "../src/index.js";
import { LONG_MS, Server } from "./server.js";

const ROOT = new URL("../../", import.meta.url);
const README = readFileSync(new URL("README.md", ROOT), "utf8");

test("the first example runs as printed", async () => {
  const found = /<!-- example: (\S+) -->\n```js\n(.*?)```/s.exec(README);
  assert.ok(found !== null);
  const [, path, code] = found;
  assert.equal(code, readFileSync(new URL(path, ROOT), "utf8"));
  await using server = await Server.start();
  const main = new URL("build/src/index.js", ROOT);
  const copy = join(server.folder, "example.mjs");
  writeFileSync(copy, code.replace('"ticketing-client"', JSON.stringify(main)));
  const env = { ...process.env, TICKETING_URL: server.url };
  for (const file of [copy, fileURLToPath(new URL(path, ROOT))]) {
    const { stdout } = await promisify(execFile)(process.execPath, [file], {
      env,
      timeout: LONG_MS,
    });
    assert.match(stdout, /^I hold orders\/42 with token [0-9]+\n$/);
  }
});

test("the README's programs release their keys if a signal aborts their work", async () => {
  await using server = await Server.start();
  const env = { ...process.env, TICKETING_URL: server.url };
  const programs = [...README.matchAll(/```js\n(import .*?)```/gs)];
  assert.equal(programs.length, 1);
  for (const [, program] of programs) {
    const code = `const stop = new AbortController();\n${program}`
      .replace("ticketing-client", `${new URL("build/src/index.js", ROOT)}`)
      .replace("async", "{ signal: stop.signal }, async")
      // With another call under way, the release is not written at once.
      .replace(
        /console\.log.*/,
        "client.ping().catch(() => {}); stop.abort(); stop.signal.throwIfAborted();",
      );
    const running = promisify(execFile)(process.execPath, ["--input-type=module", "-e", code], {
      env,
      timeout: LONG_MS,
    });
    await assert.rejects(running, /AbortError/);
    assert.equal((await server.status()).tickets, 0);
  }
});

test("every error and option is in the README", () => {
  const errors = Object.entries(api).filter(([name]) => /Error$/.test(name));
  assert.ok(errors.length > 10);
  for (const [name] of errors) assert.ok(README.includes(`\`${name}\``), name);
  const options = readFileSync(new URL("src/options.ts", ROOT), "utf8");
  const names = [...options.matchAll(/^ {2}readonly (\w+)\?/gm)].map(([, name]) => name);
  assert.ok(names.length > 20);
  for (const name of names) assert.ok(README.includes(name), name);
});

test("every rule id in the source and the tests is in the spec", () => {
  const known = readFileSync(new URL("../../spec/ticketing.toml", ROOT), "utf8");
  const named = ["src", "tests"].flatMap((folder) => {
    const files = readdirSync(new URL(folder, ROOT), { recursive: true, encoding: "utf8" });
    const sources = files.filter((file) => file.endsWith(".ts"));
    return sources.map((file) => readFileSync(new URL(`${folder}/${file}`, ROOT), "utf8"));
  });
  const ids = new Set(named.join().match(/REQ-[A-Z0-9]+-[A-Z0-9]+/g));
  assert.ok(ids.size > 50);
  for (const id of ids) assert.ok(known.includes(`"${id}"`), id);
});
