/** Builds the label with which a client introduces itself. */

import { InvalidArgumentError } from "../errors.js";
import { LABEL_BYTES_MAX, LABEL_BYTES_MIN } from "../wire/constants_gen.js";
import { isLabelText } from "../wire/holders.js";
import { shown } from "./arguments.js";

/** Builds the label from the client's name (sanitised and truncated), language and version. */
export function makeLabel(name: string, version: string): Uint8Array {
  if (typeof name !== "string") {
    throw new InvalidArgumentError(`name must be a string (got ${shown(name)})`);
  }
  const tail = Buffer.from(`;javascript/${version}`);
  const room = new Uint8Array(LABEL_BYTES_MAX - tail.length);
  // encodeInto writes only whole characters.
  const { written } = new TextEncoder().encodeInto(name.replace(/[\p{Cc}\p{Cs}]/gu, "_"), room);
  return Buffer.concat([room.subarray(0, written), tail]);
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
