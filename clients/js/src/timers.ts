/**
 * The real timers, which a test's fake timers don't replace. The server keeps real time, and a fake
 * timer that is removed before it fires would stop the client for good.
 */

import timers from "node:timers";

export const { clearTimeout, setImmediate, setTimeout } = timers;

/** Waits even if fake timers were installed before the import, which replace the timers above. */
export async function realDelay(ms: number): Promise<void> {
  await Atomics.waitAsync(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms).value;
}
