/**
 * Looks up host names. Node runs only two look-ups at a time by default, the program's own among
 * them, so the look-ups that no attempt needs share one queue for all clients.
 */

import dns from "node:dns/promises";
import { captureContext } from "./context.js";
import { clearTimeout, setTimeout } from "./timers.js";

// A running look-up keeps the process alive. This pause lets it exit, however long the queue is.
const PAUSE_MS = 10;
// A look-up over TCP may never end. One that is given up keeps its slot in Node's thread pool, so
// the limit must be longer than the time in which a resolver gives up on silent name servers.
const LIMIT_MS = 60_000;

/** Receives the outcome of each look-up, exactly once. Neither method may throw. */
export interface LookUpListener {
  resolved(host: string, addresses: readonly string[]): void;
  notResolved(host: string, error: Error): void;
}

/** Starts a queued look-up, and resolves once it is reported. */
type Start = () => Promise<void>;

const queue = new Set<Start>();
/** Whether a look-up from the queue is running, or the pause after it. */
let isBusy = false;

function startNext(): void {
  const [start] = queue;
  isBusy = start !== undefined;
  start?.().finally(() => setTimeout(startNext, PAUSE_MS).unref());
}

async function addressesOf(host: string): Promise<string[]> {
  const found = await dns.lookup(host, { all: true });
  if (found.length === 0) throw new Error(`the name '${host}' has no address`);
  return found.map(({ address }) => address);
}

/** A function for each running look-up that gives it up, oldest first. */
const running = new Set<() => void>();
let limit: NodeJS.Timeout | undefined;

/** Times only the oldest look-up, because the others may still be waiting for a slot. */
function timeOldest(): void {
  const [giveUp] = running;
  clearTimeout(limit);
  limit = giveUp && setTimeout(giveUp, LIMIT_MS).unref();
}

/** Like `addressesOf`, but fails after `LIMIT_MS` as the oldest, and then drops the answer. */
function addressesInTime(host: string): Promise<string[]> {
  return new Promise((resolve, reject) => {
    function end(): void {
      const [oldest] = running;
      running.delete(giveUp);
      if (oldest === giveUp) timeOldest();
    }
    function giveUp(): void {
      end();
      reject(new Error(`the name '${host}' was not resolved within ${LIMIT_MS} ms`));
    }
    running.add(giveUp);
    if (running.size === 1) timeOldest();
    addressesOf(host).then(resolve, reject).finally(end);
  });
}

/** One client's look-ups. */
export class LookUps {
  /** The names that an attempt has asked for since their last look-up ended. */
  readonly #needed = new Set<string>();
  readonly #queued = new Map<string, Start>();

  constructor(private readonly listener: LookUpListener) {}

  /** Records that an attempt waits for a name, whose look-up must therefore not be queued. */
  need(host: string): void {
    this.#needed.add(host);
    this.#queued.get(host)?.();
  }

  /** Looks up a name: at once if an attempt needs it, and otherwise when it is its turn. */
  request(host: string): void {
    if (this.#needed.has(host)) {
      this.#run(host);
      return;
    }
    // Another client may start the look-up, and its context must not pass to this client.
    const inContext = captureContext();
    const start: Start = () => {
      queue.delete(start);
      this.#queued.delete(host);
      return inContext(() => this.#run(host));
    };
    queue.add(start);
    this.#queued.set(host, start);
    if (!isBusy) startNext();
  }

  /** Drops the queued look-ups. Node can't cancel the running ones. */
  close(): void {
    for (const start of this.#queued.values()) queue.delete(start);
    this.#queued.clear();
  }

  #run(host: string): Promise<void> {
    return addressesInTime(host).then(
      (addresses) => {
        this.#needed.delete(host);
        this.listener.resolved(host, addresses);
      },
      (error) => {
        this.#needed.delete(host);
        this.listener.notResolved(host, error);
      },
    );
  }
}
