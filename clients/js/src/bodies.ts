/** Checks and calls the functions that run under a ticket. */

import { InvalidArgumentError } from "./errors.js";
import type { AcquireOptions } from "./interfaces.js";
import { classOf } from "./options.js";

/** A function that runs under a ticket. */
export type Body<Held, T> = (ticket: Held) => T | PromiseLike<T>;

const GENERATOR_ADVICE = "which would run after the release: consume it inside an async function";

/** Throws InvalidArgumentError unless the body is a function that does its work when called. */
export function checkBody(call: string, body: unknown): void {
  if (typeof body !== "function") throw new InvalidArgumentError(`${call} takes a function`);
  if (classOf(body).endsWith("GeneratorFunction")) {
    throw new InvalidArgumentError(`${call} got a generator function, ${GENERATOR_ADVICE}`);
  }
}

/** Calls a body. Rejects with InvalidArgumentError if it merely wraps a generator function. */
export async function callBody<Held, T>(body: Body<Held, T>, ticket: Held): Promise<T> {
  const result = await body(ticket);
  if (["Generator", "AsyncGenerator"].includes(classOf(result))) {
    throw new InvalidArgumentError(`the function returned a generator, ${GENERATOR_ADVICE}`);
  }
  return result;
}

/** Checks the arguments that follow the key of `withTicket`, whose options may be left out. */
export function optionsAndBody<Held, T>(rest: readonly unknown[]): [AcquireOptions, Body<Held, T>] {
  if (rest.length > 2) {
    throw new InvalidArgumentError("withTicket takes a key, one object of options and a function");
  }
  const [options, body] = rest.length === 2 ? rest : [undefined, rest[0]];
  checkBody("withTicket", body);
  return [options ?? {}, body as Body<Held, T>];
}

/**
 * Whether an error was thrown because a signal aborted. Such errors come from
 * `signal.throwIfAborted` or from Node's built-in APIs.
 */
export function isAbortOf(signal: AbortSignal, error: unknown): boolean {
  if (!signal.aborted) return false;
  if (error === signal.reason) return true;
  // Under Jest, Node's own errors are not instances of the global Error.
  const { name, cause } = Object(error);
  return name === "AbortError" && cause === signal.reason;
}
