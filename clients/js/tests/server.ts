/** Runs a real server in a separate process. */

import assert from "node:assert/strict";
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { get } from "node:http";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

/** The unit of all real time in the tests: 100 ms, multiplied by TEST_TIME_SCALE. */
export const UNIT_MS = 100 * Number(process.env.TEST_TIME_SCALE || 1);

/** How long to wait for an expected event. */
export const LONG_MS = 600 * UNIT_MS;
/** The shortest lease that a busy machine can be trusted to renew in time. */
export const SAFE_LEASE_MS = 50 * UNIT_MS;

const LAUNCHER = join(import.meta.dirname, "../../../test-server.sh");

export const QUIET = { debug: () => {}, info: () => {}, warn: () => {} };

/** Polls until a condition is true. Fails the test on timeout. */
export async function eventually(what: string, isSo: () => boolean, everyMs = 5): Promise<void> {
  const deadlineMs = performance.now() + LONG_MS;
  while (!isSo()) {
    assert.ok(performance.now() < deadlineMs, `not so: ${what}`);
    await sleep(everyMs);
  }
}

/** Blocks the event loop without using the CPU. */
export function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

/** Sets environment variables until the end of a `using` block. */
export function variables(values: Record<string, string>): Disposable {
  Object.assign(process.env, values);
  return {
    [Symbol.dispose]: () => {
      for (const name of Object.keys(values)) delete process.env[name];
    },
  };
}

// Keep the developer's environment variables from affecting the test clients and servers.
for (const name of Object.keys(process.env)) {
  if (name.startsWith("TICKETING_") && name !== "TICKETING_TEST_SERVER") delete process.env[name];
}

/** The statistics shown on the server's status page. */
interface Status {
  readonly tickets: number;
  readonly waiters: number;
  readonly waiters_detached: number;
  readonly connections: number;
  readonly requests_total: number;
}

export class Server implements AsyncDisposable {
  // TMPDIR may be too long for the path of a Unix socket.
  readonly folder = mkdtempSync("/tmp/ticketing-");
  #process: ChildProcess | undefined;
  #ready = new Map<string, string>();

  private constructor(
    private readonly flags: readonly string[],
    private readonly secret: string,
  ) {}

  /** Starts a server. It listens on a free loopback port unless `flags` overrides this. */
  static async start(flags: readonly string[] = [], secret = ""): Promise<Server> {
    const server = new Server(flags, secret);
    await server.#launch(["--listen", "127.0.0.1:0"]);
    return server;
  }

  async #launch(listen: readonly string[]): Promise<void> {
    const ready = join(this.folder, "ready");
    rmSync(ready, { force: true });
    const all = this.flags.includes("--listen") ? this.flags : [...listen, ...this.flags];
    const args = [...all, "--http-listen", "127.0.0.1:0", "--ready-file", ready];
    const env = { ...process.env, TICKETING_SECRET: this.secret };
    const child = spawn(LAUNCHER, args, { env, stdio: ["ignore", "ignore", "pipe"] });
    let output = "";
    child.stderr?.on("data", (data) => {
      output = (output + data).slice(-4000);
    });
    child.on("error", (error) => {
      output += error.message;
    });
    const kill = () => child.kill("SIGKILL");
    process.once("exit", kill);
    child.once("exit", () => process.off("exit", kill));
    this.#process = child;
    const deadlineMs = performance.now() + LONG_MS;
    while (!existsSync(ready) || !readFileSync(ready, "utf8").includes("pid=")) {
      assert.equal(child.exitCode, null, `the server ended: ${output}`);
      assert.ok(performance.now() < deadlineMs, `the server did not start: ${output}`);
      await sleep(20);
    }
    for (const line of readFileSync(ready, "utf8").trim().split("\n")) {
      const at = line.indexOf("=");
      if (!this.#ready.has(line.slice(0, at)))
        this.#ready.set(line.slice(0, at), line.slice(at + 1));
    }
  }

  get url(): string {
    return this.#ready.get("url") as string;
  }

  get port(): number {
    return Number(/:(\d+)$/.exec(this.#ready.get("listen") as string)?.[1]);
  }

  async status(): Promise<Status> {
    // Unlike fetch and the global agent, a new agent never uses http_proxy.
    const options = { agent: false, signal: AbortSignal.timeout(LONG_MS) };
    const request = get(`http://${this.#ready.get("http-listen")}/status`, options);
    const [response] = await once(request, "response");
    return (await json(response)) as Status;
  }

  /** Waits until the server has no waiters or tickets. */
  async empty(): Promise<void> {
    await this.until(({ tickets, waiters, waiters_detached: detached }) => {
      return tickets + waiters + detached === 0;
    });
  }

  /** Waits until the status satisfies the predicate. Fails the test on timeout. */
  async until(isSo: (status: Status) => boolean): Promise<void> {
    const deadlineMs = performance.now() + LONG_MS;
    for (;;) {
      const status = await this.status();
      if (isSo(status)) return;
      assert.ok(performance.now() < deadlineMs, JSON.stringify(status));
      await sleep(5);
    }
  }

  /** Kills the server process (with SIGKILL by default) and waits for it to exit. */
  async kill(signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    const child = this.#process;
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
    const exited = new Promise((resolve) => child.once("exit", resolve));
    child.kill(signal);
    await exited;
  }

  /** Starts a server on a Unix socket, whose address nobody else can take during a restart. */
  static async restartable(): Promise<Server> {
    const server = new Server([], "");
    await server.restart();
    return server;
  }

  /** Starts a server from `restartable` again. */
  async restart(): Promise<void> {
    this.#ready.clear();
    await this.#launch(["--listen", `unix:${join(this.folder, "socket")}`]);
  }

  /** Kills a server on a TCP port, and starts a new one there. */
  async replace(): Promise<void> {
    await this.kill();
    const listen = this.#ready.get("listen") as string;
    this.#ready.clear();
    await this.#launch(["--listen", listen]);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill();
    rmSync(this.folder, { recursive: true });
  }
}

/** The command with which each runtime runs the module that is given as its next argument. */
export const RUNTIMES = {
  node: [process.execPath, "--input-type=module", "-e"],
  bun: ["bun", "-e"],
  deno: ["deno", "eval"],
} as const;

export type Runtime = keyof typeof RUNTIMES;

/** Returns each runtime, with the reason to skip its tests if there is one. */
export function runtimes(): { runtime: Runtime; skip: string | false }[] {
  return (Object.keys(RUNTIMES) as Runtime[]).map((runtime) => {
    const { error } = spawnSync(RUNTIMES[runtime][0], ["--version"]);
    return { runtime, skip: error !== undefined && `${runtime} is not installed` };
  });
}

interface RunOptions {
  readonly runtime?: Runtime;
  /** The runtime's flags. */
  readonly flags?: readonly string[];
  /** Code that runs before the library is imported. */
  readonly prelude?: string;
  /** The options of the predefined client. */
  readonly client?: object;
  /** The signal or status that must end the process. By default, it must exit with status 0. */
  readonly endsWith?: NodeJS.Signals | number | undefined;
}

/**
 * Runs a script in a child process and returns its output once the process exits. The script has
 * access to a predefined client.
 */
export async function run(url: string, source: string, options: RunOptions = {}): Promise<string> {
  const { runtime = "node", flags = [], prelude = "", client = {}, endsWith } = options;
  const code = `${prelude}
    const { connect } = await import(${JSON.stringify(new URL("../src/index.js", import.meta.url))});
    const client = await connect(${JSON.stringify(url)}, ${JSON.stringify(client)});\n${source}`;
  const [program, ...words] = RUNTIMES[runtime];
  const child = spawn(program, [...flags, ...words, code], {
    env: { ...process.env, DENO_NO_UPDATE_CHECK: "1", DO_NOT_TRACK: "1" },
    stdio: ["ignore", "pipe", "inherit"],
    timeout: LONG_MS,
  });
  let printed = "";
  child.stdout.on("data", (data) => {
    printed += data;
  });
  const [status, signal] = await once(child, "close");
  assert.equal(status ?? signal, endsWith ?? 0);
  return printed;
}
