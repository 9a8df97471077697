/**
 * Triggers garbage collection, so that the client can detect tickets that the program no longer
 * references.
 */

import { performance } from "node:perf_hooks";

// V8 starts a collection once external memory has grown by 64 MiB since the last one.
const PRESSURE_BYTES = 72 * 2 ** 20;
const LEAST_PAUSE_MS = 10_000;

let witness = new WeakRef({});
let nextMs = 0;

/**
 * Prompts V8 to collect garbage soon, unless it has done so since the last call.
 *
 * An idle process may go hours without a collection, and would keep renewing an unreachable ticket
 * all that time. To trigger a collection, this function allocates a large buffer. The cost is low:
 * the buffer is never written to, so it uses only address space, and V8 collects incrementally.
 */
export function collectSoon(): void {
  if (witness.deref() === undefined) {
    witness = new WeakRef({});
    return;
  }
  const nowMs = performance.now();
  if (nowMs < nextMs) return;
  nextMs = nowMs + LEAST_PAUSE_MS;
  try {
    new ArrayBuffer(PRESSURE_BYTES);
  } catch {
    // Ignore the error: even a failed allocation triggers a garbage collection.
  }
}
