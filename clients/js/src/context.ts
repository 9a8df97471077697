/** Chooses the AsyncLocalStorage context in which the client calls the program. */

import { AsyncResource } from "node:async_hooks";

/** Calls a function in a context, and returns its result. */
export type InContext = <T>(callback: () => T) => T;

/** Keeps the context of the socket, timer or call that is running. */
export const inCurrentContext: InContext = (callback) => callback();

/** Captures the caller's context. Each callback gets a copy, because `enterWith` can change it. */
export function captureContext(): InContext {
  const captured = new AsyncResource("Ticketing");
  return (callback) =>
    captured.runInAsyncScope(() => new AsyncResource("Ticketing").runInAsyncScope(callback));
}
