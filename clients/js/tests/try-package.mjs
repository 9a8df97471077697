/** Builds the package tarball, checks its contents, and smoke-tests it in a separate project. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

const root = join(import.meta.dirname, "..");
using folder = mkdtempDisposableSync(join(tmpdir(), "ticketing-package-"));
const project = folder.path;
const run = (cwd, command, ...args) => execFileSync(command, args, { cwd, encoding: "utf8" });

// The script prepack would delete the adapter, which other checks may be using.
run(root, "npm", "run", "build");
const packing = ["--ignore-scripts", "--json", "--pack-destination", project];
const [report] = JSON.parse(run(root, "npm", "pack", ...packing));
const files = report.files.map(({ path }) => path);
for (const file of files) {
  const isWanted =
    /^(package\.json|README\.md|CHANGELOG\.md|LICENSE|build\/src\/.*\.js|build\/cjs\/.*\.(m?js|d\.m?ts|json))$/;
  assert.match(file, isWanted, `${file} does not belong into the package`);
}
for (const file of [
  "build/src/index.js",
  "build/cjs/index.js",
  "build/cjs/index.d.ts",
  "README.md",
  "CHANGELOG.md",
  "LICENSE",
]) {
  assert.ok(files.includes(file), `${file} is missing`);
}

writeFileSync(join(project, "package.json"), '{ "type": "module", "private": true }');
run(project, "npm", "install", "--offline", "--no-audit", "--no-fund", `./${report.filename}`);
const use = `
  import { connect, TicketingError, VERSION } from "ticketing-client";
  try {
    await connect("ticketing://127.0.0.1:1");
  } catch (error) {
    console.log(VERSION, error instanceof TicketingError, error.code);
  }`;
writeFileSync(join(project, "use.mjs"), use);
const printed = run(project, process.execPath, "use.mjs");
assert.equal(printed, `${report.version} true TICKETING_CONNECTION\n`);

const both = `
  import assert from "node:assert/strict";
  import { createRequire } from "node:module";
  import * as imported from "ticketing-client";
  const required = createRequire(import.meta.url)("ticketing-client");
  assert.ok(required.LostError);
  for (const name of Object.keys(required)) assert.equal(imported[name], required[name], name);`;
writeFileSync(join(project, "both.mjs"), both);
run(project, process.execPath, "both.mjs");
// This flag makes Node choose the CommonJS build.
const withCommonJs = [process.execPath, "--no-require-module"];
run(project, ...withCommonJs, "both.mjs");
assert.equal(run(project, ...withCommonJs, "use.mjs"), printed);

const required = `
  import type { Client } from "ticketing-client";
  export const ping = (client: Client) => client.ping();`;
writeFileSync(join(project, "required.cts"), required);
const typed = `
  import { ping } from "./required.cjs";
  import { type Client, connect, type TicketLike } from "ticketing-client";
  const client: Client = await connect();
  await ping(client);
  const token: bigint = await client.withTicket("k", ({ token }) => token);
  const ticket: TicketLike | null = await client.tryAcquire("k");
  console.log(token, ticket?.signal.aborted);`;
writeFileSync(join(project, "typed.mts"), typed);
const options = ["--noEmit", "--strict", "--module", "node16", "--target", "es2022"];
const types = ["--typeRoots", join(root, "node_modules/@types"), "--types", "node"];
const libraries = ["--lib", "es2022,esnext.disposable"];
const compiler = join(root, "node_modules/typescript/bin/tsc");
run(project, process.execPath, compiler, ...options, ...types, ...libraries, "typed.mts");
console.log(`${report.filename}: ${files.length} files, ${report.size} bytes, works`);
