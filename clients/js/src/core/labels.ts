/** Builds the label with which a client introduces itself. */

import { InvalidArgumentError } from "../errors.js";
import { LABEL_BYTES_MAX, LABEL_BYTES_MIN } from "../wire/constants_gen.js";
import { isLabelText, isVisible } from "../wire/holders.js";
import { shown } from "./arguments.js";

/** Both forms of a label. A hello of version 4 allows only printable ASCII without spaces. */
export interface Labels {
  readonly text: Uint8Array;
  readonly ascii: Uint8Array;
}

/** Builds the labels from the client's name (sanitised and truncated), language and version. */
export function makeLabels(name: string, version: string): Labels {
  if (typeof name !== "string") {
    throw new InvalidArgumentError(`name must be a string (got ${shown(name)})`);
  }
  const tail = Buffer.from(`;javascript/${version}`);
  const labelWithout = (unwanted: RegExp) => {
    const room = new Uint8Array(LABEL_BYTES_MAX - tail.length);
    // encodeInto writes only whole characters.
    const { written } = new TextEncoder().encodeInto(name.replace(unwanted, "_"), room);
    return Buffer.concat([room.subarray(0, written), tail]);
  };
  return { text: labelWithout(/[\p{Cc}\p{Cs}]/gu), ascii: labelWithout(/[^\x21-\x7e]/gu) };
}

/** Validates a custom client label. Custom labels are intended for tests. */
export function givenLabels(label: string | Uint8Array): Labels {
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
  const ascii = Uint8Array.from(bytes, (byte) => (isVisible(byte) ? byte : "_".charCodeAt(0)));
  return { text: Uint8Array.from(bytes), ascii };
}
