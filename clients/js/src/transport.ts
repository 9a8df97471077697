/** Opens sockets, and turns socket errors into readable messages. */

import * as net from "node:net";
import * as tls from "node:tls";
import type { Endpoint } from "./core/urls.js";
import type { Transport } from "./options.js";

/** Starts connecting to an endpoint's address, and calls `opened` once the server is trusted. */
export function openSocket(
  endpoint: Endpoint,
  ip: string | undefined,
  { tls: source, serverName }: Transport,
  opened: () => void,
): net.Socket {
  if (endpoint.path) return net.connect({ path: endpoint.path }, opened);
  const { host, port } = endpoint;
  const address = { host: ip ?? host, port, noDelay: true };
  if (source === undefined) return net.connect(address, opened);
  const name = serverName ?? host;
  const options: tls.ConnectionOptions & typeof address = {
    ...address,
    secureContext: source.context,
    minVersion: "TLSv1.2",
    rejectUnauthorized: true,
    checkServerIdentity: (_host, certificate) => tls.checkServerIdentity(name, certificate),
  };
  if (net.isIP(name) === 0) options.servername = name; // SNI doesn't allow IP addresses.
  const socket = tls.connect(options);
  // Before the connection exists, a kernel that refuses the option would fail it.
  socket.once("connect", () => socket.setNoDelay(true));
  // The server speaks first. msw emits "secureConnect" before there is a certificate to check.
  socket.once("data", () => {
    // Bun completes some handshakes without calling checkServerIdentity.
    const error = socket.authorized
      ? tls.checkServerIdentity(name, socket.getPeerCertificate())
      : new Error(`the server's certificate is not trusted: ${socket.authorizationError}`);
    if (error) socket.destroy(error);
    else opened();
  });
  return socket;
}

const SOCKET_PATH_BYTES = process.platform === "linux" ? 107 : 103;

/** Returns a readable description of an error, with a suggested fix if one is known. */
export function describeSocketError(error: Error, host: string): string {
  const { code, address = "" } = error as NodeJS.ErrnoException & { address?: string };
  const pathBytes = Buffer.byteLength(address);
  // For a path that is too long, Node and Deno report EINVAL, and Bun reports ENOENT.
  if ((code === "ENOENT" || code === "EINVAL") && pathBytes > SOCKET_PATH_BYTES) {
    return `the path of a Unix socket can have at most ${SOCKET_PATH_BYTES} bytes (got ${pathBytes})`;
  }
  if (code === "ENOTFOUND" || code === "EAI_AGAIN") {
    return `the name '${host}' does not resolve (${code}); check the URL`;
  }
  if (code === "ECONNREFUSED") return "connection refused (is a server running there?)";
  if (code === "ENOENT") return "no such socket (is a server running there?)";
  if (code !== undefined && /CERT|ISSUER|LEAF|CRL/.test(code) && !code.startsWith("ERR_SSL")) {
    return `the server's certificate is not trusted: ${error.message}${howToTrust(code)}`;
  }
  if (code?.startsWith("ERR_SSL") || code === "EPROTO") {
    return `TLS failed: ${error.message} (does the port speak TLS?)`;
  }
  return error.message || code || error.name;
}

/** Suggests a client option that would fix a certificate error, if there is such an option. */
function howToTrust(code: string): string {
  if (code === "ERR_TLS_CERT_ALTNAME_INVALID") {
    return " (use a name from the certificate in the URL, or give one in tls.serverName)";
  }
  const isUnknown = /ISSUER|SELF_SIGNED|LEAF|UNTRUSTED/.test(code);
  return isUnknown ? " (set its authority in tls.caFile)" : "";
}
