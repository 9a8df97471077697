/** Tests a release that the server executes, although its reply never arrives. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { after, describe, test } from "node:test";
import { HEADER_BYTES, OP_RELEASE } from "../../src/wire/constants_gen.js";
import { block, run, runtimes, Server, UNIT_MS } from "../server.js";

const KEEPALIVE_MS = 2000 * Math.ceil(UNIT_MS / 100);
const server = await Server.start(["--keepalive", `${KEEPALIVE_MS}ms`]);
after(() => server[Symbol.asyncDispose]());

/** Forwards a client's first release, and then resets its connection before any reply. */
class ResettingProxy {
  releases = 0;
  readonly listener = createServer((near) => this.#relay(near)).listen(0, "127.0.0.1");

  #relay(near: Socket): void {
    const far = connect(server.port, "127.0.0.1");
    for (const socket of [near, far]) socket.on("error", () => {});
    near.on("close", () => far.end());
    far.pipe(near);
    let rest = Buffer.alloc(0);
    near.on("data", (data: Buffer) => {
      far.write(data);
      rest = Buffer.concat([rest, data]);
      while (rest.length >= HEADER_BYTES && rest.length >= HEADER_BYTES + rest.readUInt16BE(1)) {
        if (rest[0] === OP_RELEASE && ++this.releases === 1) {
          far.unpipe(near).resume().end();
          // The server closes its side after it has executed the release.
          far.once("close", () => near.resetAndDestroy());
        }
        rest = rest.subarray(HEADER_BYTES + rest.readUInt16BE(1));
      }
    });
  }
}

// Four steps outlast the server's idle timeout, so only pings keep the connection.
const STEPS = {
  "an idle program": `await new Promise((resolve) => setTimeout(resolve, ${KEEPALIVE_MS}));`,
  "a program with blocking steps": `await turn(); (${block})(${KEEPALIVE_MS});`,
};

describe("REQ-RESEND-RELEASED: a reset after a release is no loss", { concurrency: true }, () => {
  for (const { runtime, skip } of runtimes()) {
    for (const [program, step] of Object.entries(STEPS)) {
      test(`for ${program} in ${runtime}`, { skip }, async (t) => {
        const proxy = new ResettingProxy();
        t.after(() => proxy.listener.close());
        await once(proxy.listener, "listening");
        const { port } = proxy.listener.address() as AddressInfo;
        const source = `const { setImmediate: turn } = await import("node:timers/promises");
          await client.withTicket("${port}", async () => {
            for (let step = 0; step < 4; step += 1) { ${step} }
          });
          await client.close();`;
        await run(`ticketing://127.0.0.1:${port}`, source, { runtime });
        assert.equal(proxy.releases, 2);
      });
    }
  }
});
