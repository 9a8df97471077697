/**
 * Compiles and runs a release's examples, and its program in `released/`, with today's client.
 * Usage: run-released.mjs CLONE COMMIT, where the program is named after COMMIT.
 */

import { execFileSync } from "node:child_process";
import { cpSync, mkdirSync, readdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { LONG_MS, Server } from "../build/tests/server.js";

const root = fileURLToPath(new URL("..", import.meta.url));
const [clone, commit] = process.argv.slice(2);
const server = await Server.start();
const cwd = join(server.folder, "project");
const env = { ...process.env, TICKETING_URL: server.url };
const node = (...args) =>
  execFileSync(process.execPath, args, { cwd, env, stdio: "inherit", timeout: 5 * LONG_MS });

try {
  cpSync(join(clone, "clients/js/examples"), cwd, { recursive: true });
  const programs = [...readdirSync(cwd), "program.mjs"];
  cpSync(join(root, `tests/released/${commit}.mts`), join(cwd, "program.mts"));
  mkdirSync(join(cwd, "node_modules"));
  symlinkSync(root, join(cwd, "node_modules/ticketing-client"));
  const options = ["--strict", "--skipLibCheck", "--module", "nodenext", "--target", "es2022"];
  const types = ["--typeRoots", join(root, "node_modules/@types"), "--types", "node"];
  const compiler = join(root, "node_modules/typescript/bin/tsc");
  node(compiler, ...options, ...types, "--lib", "es2022,esnext.disposable", "program.mts");
  for (const program of programs) node(program);
  console.log(`${programs.length} passed, 0 failed, 0 skipped`);
} finally {
  await server[Symbol.asyncDispose]();
}
