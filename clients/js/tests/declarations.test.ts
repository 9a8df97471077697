/** Tests that the type declarations compile in projects whose settings differ from ours. */

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { LONG_MS } from "./server.js";

/** The compiler checks all of Node's declarations too, which takes long on a busy machine. */
const COMPILE_MS = 4 * LONG_MS;

test("the declarations compile for a target before ES2022, without skipLibCheck", () => {
  const options = ["--noEmit", "--strict", "--module", "node16", "--target", "es2015"];
  const input = ["--ignoreConfig", "--types", "node", "build/src/index.d.ts"];
  const { status, stdout, stderr } = spawnSync(
    process.execPath,
    ["node_modules/typescript/bin/tsc", ...options, ...input],
    {
      cwd: new URL("../..", import.meta.url),
      encoding: "utf8",
      timeout: COMPILE_MS,
    },
  );
  assert.deepEqual({ status, output: stdout + stderr }, { status: 0, output: "" });
});
