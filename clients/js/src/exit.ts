/** Gives the open clients a last turn when the process has nothing left to do. */

const callbacks = new Set<() => void>();

function runCallbacks(): void {
  for (const callback of callbacks) callback();
}

/**
 * Calls `callback` before each normal exit, with one listener for all clients. Returns a function
 * that unregisters it.
 */
export function beforeExit(callback: () => void): () => void {
  if (callbacks.size === 0) process.on("beforeExit", runCallbacks);
  callbacks.add(callback);
  return () => {
    if (callbacks.delete(callback) && callbacks.size === 0) process.off("beforeExit", runCallbacks);
  };
}
