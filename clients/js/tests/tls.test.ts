/** Tests TLS against real servers. */

import assert from "node:assert/strict";
import { execFile, execFileSync, spawn, spawnSync } from "node:child_process";
import { copyFileSync, rmSync, writeFileSync } from "node:fs";
import { Socket } from "node:net";
import { join } from "node:path";
import { after, test } from "node:test";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import {
  type ClientOptions,
  ConnectionFailedError,
  connect,
  createClient,
  InvalidArgumentError,
  type TlsOptions,
} from "../src/index.js";
import { makeCertificates } from "./certificates.js";
import { LONG_MS, QUIET, Server, variables } from "./server.js";

const plain = await Server.start();
const file = (name: string) => join(plain.folder, name);
makeCertificates(plain.folder);
const pair = (name: string) => [
  "--tls-cert",
  file(`${name}.pem`),
  "--tls-key",
  file(`${name}.key`),
];
const [caFile, certFile, keyFile] = ["ca.pem", "client.pem", "client.key"].map(file);
const [server, other, mutual] = await Promise.all([
  Server.start(pair("server")),
  Server.start(pair("other")),
  Server.start([...pair("server"), "--tls-client-ca", caFile]),
]);
after(() => Promise.all([server, other, mutual, plain].map((one) => one[Symbol.asyncDispose]())));

async function takeOne(options: ClientOptions): Promise<void> {
  await using client = await connect({ connectForMs: LONG_MS, ...options });
  await client.withTicket("a", () => {});
}

test("the client connects with a private authority, and with mutual TLS", async () => {
  const { url } = server;
  assert.match(url, /^ticketings:/);
  await takeOne({ url, tls: { caFile } });
  await takeOne({ url: `ticketings://localhost:${server.port}`, tls: { caFile } });
  await assert.rejects(connect(url), /not trusted.*tls\.caFile/);
  await assert.rejects(
    connect({ url, tls: { caFile, serverName: "elsewhere.test" } }),
    /not trusted/,
  );
  await assert.rejects(connect(url.replace("ticketings", "ticketing")), ConnectionFailedError);
  const mixedUp = connect({ url: plain.url.replace("ticketing", "ticketings"), tls: { caFile } });
  await assert.rejects(mixedUp, /TLS failed/);
  await assert.rejects(connect({ url, tls: { caFile: file("none") } }), InvalidArgumentError);
  await assert.rejects(
    connect({ url, tls: { secureContext: {} as never } }),
    ConnectionFailedError,
  );
  await assert.rejects(connect({ url, tls: { keyFile: file("client.key") } }), /needs a certFile/);

  await assert.rejects(connect({ url: other.url, tls: { caFile } }), /not trusted/);
  await takeOne({ url: other.url, tls: { caFile, serverName: "elsewhere.test" } });

  await takeOne({ url: mutual.url, tls: { caFile, certFile, keyFile } });
  await assert.rejects(connect({ url: mutual.url, tls: { caFile } }), ConnectionFailedError);
});

test("a file may be a URL, also for TypeScript", async () => {
  const tls: TlsOptions = { caFile: pathToFileURL(caFile) };
  await takeOne({ url: `ticketings://localhost:${server.port}`, tls });
  // @ts-expect-error A file's content is no path.
  const content: TlsOptions = { caFile: Buffer.from("-----BEGIN") };
  await assert.rejects(connect(server.url, { tls: content }), /caFile must be/);
});

test("REQ-TLS-VERIFY: an empty server name stands for the URL's host", async () => {
  const tls = { caFile, serverName: "" };
  await takeOne({ url: server.url, tls });
  await assert.rejects(connect({ url: other.url, tls }), /not trusted/);
});

test("REQ-TLS-VARIABLES REQ-TLS-MISSING: environment variables supply omitted TLS files", async () => {
  using _ = variables({
    TICKETING_CA_FILE: ` ${file("none.pem")}\r`,
    TICKETING_CLIENT_CERT_FILE: certFile,
    TICKETING_CLIENT_KEY_FILE: keyFile,
  });
  await assert.rejects(connect(mutual.url), {
    kind: "invalid_argument",
    message: /none\.pem' can't be read/,
  });
  await takeOne({ url: mutual.url, tls: { caFile } });
  await takeOne({ url: plain.url });
});

/** Creates a client with copies of the files, changes them, connects, and returns the warnings. */
async function warningsAfter(change: (copies: Record<string, string>) => void): Promise<string[]> {
  const tls = { caFile: file("copy-ca"), certFile: file("copy-cert"), keyFile: file("copy-key") };
  for (const [name, path] of Object.entries({ caFile, certFile, keyFile })) {
    rmSync(tls[name as keyof typeof tls], { force: true });
    copyFileSync(path, tls[name as keyof typeof tls]);
  }
  const warnings: string[] = [];
  const logger = { ...QUIET, warn: (text: string) => warnings.push(text) };
  await using client = createClient({ url: mutual.url, tls, logger });
  change(tls);
  await client.ping();
  return warnings;
}

test("REQ-TLS-REREAD: a file that vanishes or breaks keeps its last good content", async () => {
  const rsa = file("rsa.key");
  execFileSync("openssl", ["genrsa", "-out", rsa, "2048"], { stdio: "pipe" });
  const changes: [string, (path: string) => void][] = [
    ["keyFile", (path) => rmSync(path)],
    ["keyFile", (path) => writeFileSync(path, "rubbish")],
    ["keyFile", (path) => copyFileSync(file("other.key"), path)],
    ["keyFile", (path) => copyFileSync(rsa, path)],
    ["keyFile", (path) => [rmSync(path), execFileSync("mkfifo", [path])]],
    ["certFile", (path) => writeFileSync(path, "")],
    ["caFile", (path) => writeFileSync(path, "")],
  ];
  for (const [name, change] of changes) {
    const warnings = await warningsAfter((copies) => change(copies[name]));
    assert.equal(warnings.length, 1, `${change}`);
    assert.match(warnings[0], new RegExp(`${name} '[^']*copy-`));
  }
});

test("REQ-TLS-REREAD: a renewed file is used, even if another one is gone", async () => {
  const tls = { caFile: file("renewed.pem"), certFile, keyFile: file("temporary.key") };
  copyFileSync(certFile, tls.caFile);
  copyFileSync(keyFile, tls.keyFile);
  await using client = createClient({ url: mutual.url, tls, logger: QUIET });
  copyFileSync(caFile, tls.caFile);
  rmSync(tls.keyFile);
  await client.ping();
});

test("REQ-TLS-REREAD: a pipe is read only once", async () => {
  const pipe = file("pipe");
  execFileSync("mkfifo", [pipe]);
  spawn("sh", ["-c", 'cat "$1" "$2" > "$0"', pipe, certFile, keyFile], { timeout: LONG_MS });
  const warnings: string[] = [];
  const logger = { ...QUIET, warn: (text: string) => warnings.push(text) };
  await takeOne({ url: mutual.url, tls: { caFile, certFile: pipe }, logger });
  assert.deepEqual(warnings, []);
});

test("REQ-TLS-VERIFY: a tool such as msw may announce the handshake before it happens", async (t) => {
  const real = Socket.prototype.connect;
  t.mock.method(Socket.prototype, "connect", function (this: Socket, ...all: [never]) {
    process.nextTick(() => this.emit("secureConnect"));
    return real.apply(this, all);
  });
  await takeOne({ url: server.url, tls: { caFile } });
  await assert.rejects(connect(server.url), /not trusted/);
  await assert.rejects(connect({ url: other.url, tls: { caFile } }), /not trusted/);
});

test("a kernel that refuses socket options fails no connection, with or without TLS", async (t) => {
  const refusing = ["-qq", "--trace=setsockopt", "--inject=setsockopt:error=ENOPROTOOPT"];
  if (spawnSync("strace", [...refusing, "true"]).status !== 0) return t.skip("strace can't run");
  const code = `import { connect } from "${new URL("../src/index.js", import.meta.url)}";
    await (await connect()).close();`;
  const program = [...refusing, process.execPath, "--input-type=module", "-e", code];
  for (const { url } of [plain, server]) {
    const env = { ...process.env, TICKETING_URL: url, TICKETING_CA_FILE: caFile };
    const { stderr } = await promisify(execFile)("strace", program, { env, timeout: LONG_MS });
    assert.match(stderr, /TCP_NODELAY.*INJECTED/);
  }
});
