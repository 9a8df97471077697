/** The entries of a holders frame, and the rule for their labels. */

import { isUtf8 } from "node:buffer";
import type { Holder } from "../inspection.js";
import { HOLDER_LIMIT_SHARED, INSPECT_HOLDERS_MAX, LABEL_BYTES_MAX } from "./constants_gen.js";
import { Malformed } from "./frames.js";

/** The size of an entry without its label. The last of these bytes is the label's length. */
const FIXED_BYTES = 15;

/** Whether a label may consist of these bytes. */
export function isLabelText(bytes: Uint8Array): boolean {
  return isUtf8(bytes) && !/\p{Cc}/u.test(Buffer.from(bytes).toString());
}

function toJSON(this: Holder): object {
  return { ...this, token: `${this.token}` };
}

/** Builds the public form of a holder. `limit` is the value on the wire. */
export function holderOf(token: bigint, limit: number, remainingMs: number, label: string): Holder {
  const shared = limit === HOLDER_LIMIT_SHARED;
  const name = label.includes(";") ? label.slice(0, label.lastIndexOf(";")) : label;
  const holder = { token, limit: shared ? undefined : limit, shared, remainingMs, label, name };
  return Object.defineProperty(holder, "toJSON", { value: toJSON });
}

/** Parses the tail of a holders frame. Throws Malformed if it is invalid. */
export function parseHolders(tail: Buffer): Holder[] {
  const holders: Holder[] = [];
  for (let at = 0; at < tail.length;) {
    const labelAt = at + FIXED_BYTES;
    const end = labelAt + (tail[labelAt - 1] ?? 0);
    if (end > tail.length) throw new Malformed("body", "a holder is cut off");
    if (holders.length === INSPECT_HOLDERS_MAX) {
      throw new Malformed("body", `more than ${INSPECT_HOLDERS_MAX} holders are listed`);
    }
    const limit = tail.readUInt16BE(at + 8);
    if (limit === 0) throw new Malformed("body", "a holder has the limit 0");
    const label = tail.subarray(labelAt, end);
    if (label.length > LABEL_BYTES_MAX || !isLabelText(label)) {
      throw new Malformed("body", "a holder's label is not valid");
    }
    holders.push(holderOf(tail.readBigUInt64BE(at), limit, tail.readUInt32BE(at + 10), `${label}`));
    at = end;
  }
  return holders;
}
