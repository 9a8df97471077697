/** Makes the TLS context from its files, and keeps the last good one if they break. */

import { createPrivateKey, X509Certificate } from "node:crypto";
import { createSecureContext, type SecureContext } from "node:tls";
import { shown } from "./core/arguments.js";
import { InvalidArgumentError } from "./errors.js";
import { checkStillFile, isSpecial, readFile } from "./files.js";
import { TLS_FILE_BYTES_MAX } from "./wire/constants_gen.js";

/** The absolute paths of the files that are set. */
export type TlsPaths = Record<"caFile" | "certFile" | "keyFile", string | undefined>;

/** The content of each file, by its path. */
type Contents = Map<string | undefined, string>;

/** The CA, certificate and key files, and the context that was last made from them. */
export class TlsFiles {
  context: SecureContext;
  #contents: Contents = new Map();
  /** The regular files, each with its description for errors. */
  readonly #regular = new Map<string, string>();

  /** Throws InvalidArgumentError if a file can't be used. */
  constructor(
    private readonly paths: TlsPaths,
    private readonly passphrase: string | undefined,
  ) {
    for (const [option, path] of Object.entries(paths)) {
      if (path === undefined || this.#contents.has(path)) continue;
      const where = `tls: ${option} ${shown(path)}`;
      if (!isSpecial(path)) this.#regular.set(path, where);
      this.#contents.set(path, read(where, path));
    }
    this.context = this.#newContext(this.#contents, false);
  }

  /**
   * Updates `context`, and then throws InvalidArgumentError if a file can't be used. A file that is
   * gone doesn't keep the others from being renewed.
   */
  readAgain(): void {
    const contents = new Map(this.#contents);
    let isChanged = false;
    let failure: unknown;
    for (const [path, where] of this.#regular) {
      try {
        checkStillFile(where, path);
        const content = read(where, path);
        isChanged ||= contents.get(path) !== content;
        contents.set(path, content);
      } catch (error) {
        failure ??= error;
      }
    }
    if (isChanged) {
      this.context = this.#newContext(contents, true);
      this.#contents = contents;
    }
    if (failure !== undefined) throw failure;
  }

  #newContext(contents: Contents, isRenewal: boolean): SecureContext {
    const { paths, passphrase } = this;
    const ca = unindented(contents.get(paths.caFile), "CERTIFICATE");
    const cert = unindented(contents.get(paths.certFile), "CERTIFICATE");
    const key = unindented(contents.get(paths.keyFile ?? paths.certFile), "PRIVATE KEY");
    try {
      // Node accepts a CA file without a certificate, and a key of another type than the
      // certificate's. Neither may replace a context that works.
      if (isRenewal && ca) new X509Certificate(ca);
      if (isRenewal && cert && key) {
        const type = createPrivateKey({ key, passphrase }).asymmetricKeyType;
        const fits = type === new X509Certificate(cert).publicKey.asymmetricKeyType;
        if (!fits) throw new Error("the key does not match the certificate");
      }
      return createSecureContext({ ca, cert, key, passphrase, minVersion: "TLSv1.2" });
    } catch (cause) {
      const names = Object.entries(paths).filter(([, path]) => path);
      const given = names.map(([name, path]) => `${name} ${shown(path)}`).join(", ");
      throw new InvalidArgumentError(`tls: ${given}: ${(cause as Error).message}`, { cause });
    }
  }
}

/**
 * Undoes indentation, unless OpenSSL can already read a block with this label. Node would accept
 * such a CA file without an error, and then trust no server.
 */
function unindented(text: string | undefined, label: string): Buffer | undefined {
  if (text === undefined) return undefined;
  const isReadable = new RegExp(`^-----END .*${label}-----`, "m").test(text);
  // Node takes an empty string as no file, and would trust its own authorities instead.
  return Buffer.from(isReadable ? text : text.replace(/^[ \t]+/gm, ""));
}

/** Returns a file's text, of which OpenSSL skips no block because of its encoding. */
function read(where: string, path: string): string {
  const text = readFile(where, path, TLS_FILE_BYTES_MAX).toString();
  if (text.includes("\0")) {
    throw new InvalidArgumentError(`${where} contains NUL; save the file as UTF-8 in PEM format`);
  }
  // If files were joined, each may have brought a byte order mark.
  return text.replaceAll("\ufeff", "\n");
}
