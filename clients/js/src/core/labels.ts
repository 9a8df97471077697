/** Builds the label with which a client introduces itself. */

import { InvalidArgumentError } from "../errors.js";
import { LABEL_BYTES_MAX, LABEL_BYTES_MIN } from "../wire/constants_gen.js";
import { isLabelText } from "../wire/holders.js";
import { shown } from "./arguments.js";

function tailOf(version: string): string {
  return `;javascript/${version}`;
}

/** Returns a name as it appears in the label: sanitised, and cut if it has over `bytesMax` bytes. */
export function fitName(
  name: string,
  version: string,
): { text: string; isCut: boolean; bytesMax: number } {
  if (typeof name !== "string") {
    throw new InvalidArgumentError(`name must be a string (got ${shown(name)})`);
  }
  const bytesMax = LABEL_BYTES_MAX - tailOf(version).length;
  const text = name.replace(/[\p{Cc}\p{Cs}]/gu, "_");
  if (Buffer.byteLength(text) <= bytesMax) return { text, isCut: false, bytesMax };
  const room = new Uint8Array(bytesMax - Buffer.byteLength("…"));
  const { read } = new TextEncoder().encodeInto(text, room); // It takes only whole characters.
  return { text: `${text.slice(0, read)}…`, isCut: true, bytesMax };
}

/** Builds the label from the client's name, language and version. */
export function makeLabel(name: string, version: string): Uint8Array {
  return Buffer.from(fitName(name, version).text + tailOf(version));
}

/** Validates a custom client label. Custom labels are intended for tests. */
export function givenLabel(label: string | Uint8Array): Uint8Array {
  const bytes = typeof label === "string" && label.isWellFormed() ? Buffer.from(label) : label;
  const fits =
    bytes instanceof Uint8Array &&
    bytes.length >= LABEL_BYTES_MIN &&
    bytes.length <= LABEL_BYTES_MAX &&
    isLabelText(bytes);
  if (!fits) {
    throw new InvalidArgumentError(
      `label is ${shown(label)}: it must be ${LABEL_BYTES_MIN} to ${LABEL_BYTES_MAX}` +
        " bytes of UTF-8 without control characters",
    );
  }
  return Uint8Array.from(bytes);
}
