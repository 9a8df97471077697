/** Tests where the secret comes from, with the cases of `spec/secret-files.txt`. */

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { connect, createClient } from "../src/index.js";
import { CAUSES, readSecretFile } from "../src/secrets.js";
import { QUIET, Server, variables } from "./server.js";

const SECRET = "a-long-enough-secret";
const server = await Server.start([], SECRET);
const path = join(server.folder, "secrets");
after(() => server[Symbol.asyncDispose]());

test("REQ-URL-SECRETFILE: secret files are parsed as the shared cases specify", () => {
  const text = readFileSync(new URL("../../../../spec/secret-files.txt", import.meta.url), "utf8");
  const cases = text.split("\n").filter((line) => /^[^#]/.test(line));
  assert.ok(cases.length > 100);
  for (const [id, content, verdict, expected, cause] of cases.map((line) => line.split("\t"))) {
    writeFileSync(path, Buffer.from(content, "hex"));
    if (verdict === "ok") {
      assert.equal(Buffer.from(readSecretFile(path)).toString("hex"), expected, id);
      continue;
    }
    const line = expected === "0" ? "" : `, line ${expected}`;
    const start = `TICKETING_SECRET_FILE '${path}'${line}: ${CAUSES[cause as keyof typeof CAUSES]}`;
    assert.throws(
      () => readSecretFile(path),
      ({ message }) => message.startsWith(start),
      id,
    );
  }
  assert.throws(() => readSecretFile("/dev/zero"), /larger than 1 MiB/);
});

test("REQ-URL-SECRET REQ-ERROR-NOSECRET: the secret comes from the option, the variable or the file, in that order", async () => {
  await assert.rejects(connect(server.url), { kind: "auth", message: /no secret is set/ });
  writeFileSync(path, `new ${SECRET}\nold another-long-secret\n`);
  using _ = variables({ TICKETING_SECRET: "", TICKETING_SECRET_FILE: `${path}\n` });
  await (await connect(server.url)).close();
  process.env.TICKETING_SECRET_FILE = `${path}.none`;
  await assert.rejects(connect(server.url), { kind: "invalid_argument", message: /secrets\.none/ });
  process.env.TICKETING_SECRET = `${SECRET} `;
  await assert.rejects(connect(server.url), {
    kind: "auth",
    message: /came from TICKETING_SECRET,/,
  });
  await (await connect(server.url, { secret: SECRET })).close();
});

test("REQ-URL-SECRETAGAIN: a relative path survives a change of directory", async () => {
  const home = process.cwd();
  writeFileSync(path, "an-outdated-long-secret\n");
  using _ = variables({ TICKETING_SECRET_FILE: "secrets" });
  process.chdir(server.folder);
  await using client = createClient(server.url, { logger: QUIET });
  process.chdir(home);
  writeFileSync(path, `${SECRET}\n`);
  await client.ping();
});

test("a missing secret file is named, even if Deno forbids reading HOME", (t) => {
  const { env } = process;
  t.after(() => {
    process.env = env;
  });
  process.env = {
    TICKETING_SECRET_FILE: "no-such-secret",
    get HOME(): string {
      throw new Error('Requires env access to "HOME"');
    },
  };
  assert.throws(() => createClient(), { message: /'no-such-secret' can't be read: ENOENT/ });
});
