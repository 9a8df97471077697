/** The client side of the handshake. */

import { AuthError, ConnectionFailedError, ProtocolError, type TicketingError } from "../errors.js";
import {
  ERROR_AUTH_FAILED,
  ERRORS,
  GREETING_BYTES,
  KEEPALIVE_S_MAX,
  KEEPALIVE_S_MIN,
  PROTOCOL_VERSION,
  PROTOCOL_VERSION_MIN,
  ROLE_UNKNOWN,
} from "../wire/constants_gen.js";
import { Malformed, type Reply } from "../wire/frames.js";
import * as handshake from "../wire/handshake.js";
import { SHARING_VERSION } from "../wire/holders.js";
import { latin1, sanitised } from "./arguments.js";
import type { CoreSettings } from "./settings.js";
import { type Endpoint, parseAddress } from "./urls.js";

const NO_BYTES = Buffer.alloc(0);

/** Performs the client side of the handshake for each new connection. */
export class Handshake {
  /** The protocol version of the latest hello. */
  version = 0;
  #hellos = 0;
  #greeting: Buffer = NO_BYTES;
  #nonce: Buffer = NO_BYTES;

  constructor(private readonly settings: CoreSettings) {}

  /** Prepares for the handshake on a new connection. */
  begin(): void {
    this.#greeting = NO_BYTES;
  }

  /**
   * Buffers the server's greeting. Once it is complete, returns the hello frame to send and any
   * bytes received after the greeting.
   *
   * Throws Malformed if the greeting is invalid, or ProtocolError if the server does not support
   * any of this client's protocol versions.
   */
  greeted(data: Buffer): { hello: Buffer; rest: Buffer } | undefined {
    const missing = GREETING_BYTES - this.#greeting.length;
    this.#greeting = Buffer.concat([this.#greeting, data.subarray(0, missing)]);
    if (!handshake.looksLikeGreeting(this.#greeting)) {
      const looksLikeTls = this.#greeting[0] === 0x15 || this.#greeting[0] === 0x16;
      const hint = looksLikeTls ? " (it speaks TLS: use ticketings://)" : "";
      throw new Malformed("stream", `no greeting from a ticketing server${hint}`);
    }
    if (this.#greeting.length < GREETING_BYTES) return undefined;
    const greeting = handshake.parseGreeting(this.#greeting);
    if (!handshake.speaksOurVersion(greeting)) {
      const text =
        `no common version: the server speaks ${greeting.minVersion} to` +
        ` ${greeting.maxVersion}, this client ${PROTOCOL_VERSION_MIN} to ${PROTOCOL_VERSION}`;
      throw new ProtocolError(text);
    }
    this.#hellos += 1;
    this.version = handshake.helloVersion(greeting);
    const { seed, secret, clientId, labels } = this.settings;
    this.#nonce = handshake.clientNonce(seed, this.#hellos);
    return {
      hello: handshake.helloFrame(
        secret,
        this.#greeting,
        this.version,
        clientId,
        this.#hellos,
        this.#nonce,
        this.version < SHARING_VERSION ? labels.ascii : labels.text,
      ),
      rest: data.subarray(missing),
    };
  }

  /**
   * Verifies the server's welcome frame. Throws AuthError if the client can't trust this server, or
   * Malformed if a field is invalid.
   */
  checkWelcome(welcome: Reply): void {
    const { settings } = this;
    const { value: role, keepaliveS, fingerprint, proof, tail: leader } = welcome;
    const expected = handshake.serverProof(
      settings.secret,
      this.#greeting,
      this.#nonce,
      role,
      keepaliveS,
      fingerprint,
      leader,
    );
    if (!handshake.sameProof(expected, proof)) {
      const text = "the server can't prove it knows the shared secret";
      throw new AuthError(text);
    }
    if (settings.fingerprint !== undefined && !fingerprint.equals(settings.fingerprint)) {
      const hex = fingerprint.toString("hex");
      const text = `the server belongs to another cluster: its fingerprint is ${hex}`;
      throw new AuthError(text);
    }
    if (keepaliveS < KEEPALIVE_S_MIN || keepaliveS > KEEPALIVE_S_MAX) {
      throw new Malformed("body", `keepalive_s ${keepaliveS} is out of bounds`);
    }
    if (role > ROLE_UNKNOWN) throw new Malformed("body", `role ${role} is unknown`);
  }
}

/** Returns a message that describes an error frame. Throws Malformed if the code is unknown. */
export function said({ value: code, tail }: Reply): string {
  const row = ERRORS.get(code);
  if (row === undefined) throw new Malformed("body", `code ${code} is unknown`);
  return tail.length > 0 ? `${row.name}: ${sanitised(tail)}` : row.name;
}

/** Converts an error frame received during the handshake into a client error. */
export function refusal(code: number, text: string, { secret }: CoreSettings): TicketingError {
  const kind = ERRORS.get(code)?.kind;
  const advice = secret.length > 0 ? "check" : "no secret is set: use";
  const ways = "option `secret`, TICKETING_SECRET or TICKETING_SECRET_FILE";
  const hint = code === ERROR_AUTH_FAILED ? ` (${advice} ${ways})` : "";
  if (kind === "auth") return new AuthError(text + hint);
  return kind === "protocol" ? new ProtocolError(text) : new ConnectionFailedError(text);
}

/** Parses the leader's address. Returns undefined if it is empty; throws Malformed if invalid. */
export function leaderEndpoint(leader: Buffer): Endpoint | undefined {
  if (leader.length === 0) return undefined;
  const endpoint = parseAddress(latin1(leader));
  if (endpoint === undefined) {
    throw new Malformed("body", `the leader ${sanitised(leader)} is not host:port`);
  }
  return endpoint;
}
