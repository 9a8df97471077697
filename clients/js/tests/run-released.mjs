/**
 * Compiles and runs the releases' examples, and their programs in `released/`, with today's client.
 * Usage: run-released.mjs CLONE COMMIT [CLONE COMMIT]..., where each program is named after its COMMIT.
 */

import { execFileSync } from "node:child_process";
import { cpSync, mkdirSync, readdirSync, readFileSync, symlinkSync } from "node:fs";
import { basename, join } from "node:path";
import { fileURLToPath } from "node:url";
import { LONG_MS, Server } from "../build/tests/server.js";

const root = fileURLToPath(new URL("..", import.meta.url));
const words = process.argv.slice(2);
const server = await Server.start();
const cwd = join(server.folder, "project");
const env = { ...process.env, TICKETING_URL: server.url };
const node = (...args) =>
  execFileSync(process.execPath, args, { cwd, env, stdio: "inherit", timeout: 5 * LONG_MS });

try {
  const examples = new Map(); // By their text, so that identical ones run once.
  const sources = new Set();
  do {
    const [clone, commit] = words.splice(0, 2);
    const folder = join(cwd, basename(clone));
    cpSync(join(clone, "clients/js/examples"), folder, { recursive: true });
    for (const name of readdirSync(folder))
      examples.set(readFileSync(join(folder, name), "utf8"), join(folder, name));
    cpSync(join(root, `tests/released/${commit}.mts`), join(cwd, `${commit}.mts`));
    sources.add(`${commit}.mts`);
  } while (words.length > 0);
  const programs = [...examples.values(), ...[...sources].map((it) => it.replace(".mts", ".mjs"))];
  mkdirSync(join(cwd, "node_modules"));
  symlinkSync(root, join(cwd, "node_modules/ticketing-client"));
  const options = ["--strict", "--skipLibCheck", "--module", "nodenext", "--target", "es2022"];
  const types = ["--typeRoots", join(root, "node_modules/@types"), "--types", "node"];
  const compiler = join(root, "node_modules/typescript/bin/tsc");
  node(compiler, ...options, ...types, "--lib", "es2022,esnext.disposable", ...sources);
  for (const program of programs) node(program);
  console.log(`${programs.length} passed, 0 failed, 0 skipped`);
} finally {
  await server[Symbol.asyncDispose]();
}
