/** Endpoints and URL parsing. */

import { isIP, isIPv6 } from "node:net";
import { InvalidArgumentError } from "../errors.js";
import { DEFAULT_PORT } from "../wire/constants_gen.js";

const FORMS =
  "ticketing://host:port, ticketing://host:port,host:port, ticketings://host:port (TLS)" +
  " or ticketing+unix:///path";

const WITH_SCHEME = /^([a-z][a-z0-9+.-]*):\/\/(.*)$/is;

/** A server address: either a host and port, or a Unix socket path. */
export class Endpoint {
  private constructor(
    readonly host: string,
    readonly port: number,
    readonly path: string,
  ) {}

  static tcp(host: string, port: number): Endpoint {
    return new Endpoint(host, port, "");
  }

  static unix(path: string): Endpoint {
    return new Endpoint("", 0, path);
  }

  /** Whether the host has to be looked up. */
  get hasName(): boolean {
    return !this.path && isIP(this.host) === 0;
  }

  /**
   * Formats the endpoint as a string that uniquely identifies it. `equals` compares these strings.
   */
  toString(): string {
    if (this.path) return `unix:${this.path}`;
    return this.host.includes(":") ? `[${this.host}]:${this.port}` : `${this.host}:${this.port}`;
  }

  equals(other: Endpoint | undefined): boolean {
    return other !== undefined && this.toString() === other.toString();
  }
}

/** A parsed URL: the endpoints in order, and whether to use TLS. */
export interface Target {
  readonly endpoints: readonly Endpoint[];
  readonly tls: boolean;
}

export const DEFAULT_TARGET: Target = {
  endpoints: [Endpoint.tcp("127.0.0.1", DEFAULT_PORT)],
  tls: false,
};

/**
 * Parses a URL. Throws InvalidArgumentError if it is invalid.
 *
 * An invalid URL could contain a password anywhere. To avoid revealing it, error messages quote
 * only the parts that are known to be safe: the scheme, or a host followed by a numeric port.
 */
export function parseUrl(url: string): Target {
  if (typeof url !== "string") {
    throw new InvalidArgumentError(`the URL must be a string (got ${typeof url}): use ${FORMS}`);
  }
  const trimmed = url.trim(); // This also drops a byte order mark.
  if (/^["'`‘’“”]/.test(trimmed))
    throw new InvalidArgumentError("the URL is in quotes: remove them");
  const parts = WITH_SCHEME.exec(trimmed);
  if (parts === null) throw new InvalidArgumentError(`the URL has no scheme: use ${FORMS}`);
  const scheme = parts[1].toLowerCase();
  const rest = parts[2];
  if (scheme === "ticketing+unix") return { endpoints: [unixEndpoint(rest)], tls: false };
  if (scheme !== "ticketing" && scheme !== "ticketings") {
    throw new InvalidArgumentError(`the URL begins with ${scheme}://, but must be ${FORMS}`);
  }
  if (rest.includes("@")) {
    throw new InvalidArgumentError(
      "the URL contains a user or password: pass the secret as option `secret`" +
        " or in TICKETING_SECRET",
    );
  }
  const addresses = addressesOf(rest, scheme);
  if (addresses.some((part) => /[/?#]/.test(part))) {
    throw new InvalidArgumentError(`the URL has a path, a query or a fragment: use ${FORMS}`);
  }
  const endpoints = new Map<string, Endpoint>();
  for (const [at, part] of addresses.entries()) {
    const endpoint = parseAddress(part, DEFAULT_PORT);
    if (endpoint === undefined) {
      const isHarmless = /^([\w.-]*|\[[\da-f:.]*\])(:\d*)?$/i.test(part);
      const which = isHarmless ? JSON.stringify(part) : `address ${at + 1}`;
      const hint = /^[^[].*:.*:|^::/.test(part) ? " (write IPv6 addresses in brackets)" : "";
      throw new InvalidArgumentError(
        `${which} in the URL is not host:port with a port from 1 to 65535${hint}`,
      );
    }
    if (!endpoints.has(`${endpoint}`)) endpoints.set(`${endpoint}`, endpoint);
  }
  return { endpoints: [...endpoints.values()], tls: scheme === "ticketings" };
}

/** Splits a list of addresses, and drops each one's repeated scheme and final slash. */
function addressesOf(rest: string, scheme: string): string[] {
  return rest.split(",").map((spaced, at) => {
    const part = spaced.trim();
    const scheduleReconnect = at > 0 ? WITH_SCHEME.exec(part) : null;
    if (scheduleReconnect !== null && scheduleReconnect[1].toLowerCase() !== scheme) {
      throw new InvalidArgumentError(
        `the URL mixes schemes: address ${at + 1} must begin with ${scheme}:// like the first,` +
          " or have no scheme",
      );
    }
    return (scheduleReconnect?.[2] ?? part).replace(/\/$/, "").trim();
  });
}

function unixEndpoint(rest: string): Endpoint {
  if (/^[~$]/.test(rest)) {
    throw new InvalidArgumentError(
      `nothing expanded the ${rest[0]} in the URL: write the socket's full path`,
    );
  }
  let path = "";
  try {
    path = decodeURIComponent(rest);
  } catch {
    // If decoding fails, the path stays empty and is rejected below.
  }
  if (!path.startsWith("/") || path === "/" || path.includes("\0")) {
    throw new InvalidArgumentError("the URL has no absolute path: use ticketing+unix:///path");
  }
  return Endpoint.unix(path);
}

/** Parses `host:port` or `[v6]:port`. Returns undefined if the text matches neither form. */
export function parseAddress(text: string, defaultPort?: number): Endpoint | undefined {
  const parts = /^(?:\[([^\]]*)\]|([A-Za-z0-9._-]+))(?::(.*))?$/s.exec(text);
  if (parts === null) return undefined;
  const [, bracketed, name, portText] = parts;
  if (bracketed !== undefined && !isIPv6(bracketed)) return undefined;
  const host = bracketed ?? name;
  if (portText === undefined) {
    return defaultPort === undefined ? undefined : Endpoint.tcp(host, defaultPort);
  }
  const port = /^[0-9]{1,5}$/.test(portText) ? Number(portText) : 0;
  return port >= 1 && port <= 65535 ? Endpoint.tcp(host, port) : undefined;
}
