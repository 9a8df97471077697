/** Reads the first secret of a secret file. `spec/secret-files.txt` defines the format. */

import { isUtf8 } from "node:buffer";
import { shown } from "./core/arguments.js";
import { InvalidArgumentError } from "./errors.js";
import { checkStillFile, readFile } from "./files.js";
import { SECRET_BYTES_MAX, SECRET_FILE_BYTES_MAX } from "./wire/constants_gen.js";

const LONG_BYTES = 16;
const EXACT = ":exact";
const EXACT_HINT = ". To use a secret exactly as it is written, write `NAME:exact SECRET`";
const SKIPPED = /^[ \t]*(#*|#.*[ \t].*)$/s;
const INVISIBLE = /[\p{Cc}\xa0\xad\u1680\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000\ufeff]/u;
const QUOTED = /^(["'`]).*\1$/;

/** Why a file is refused, by the words that the spec uses. */
export const CAUSES = {
  empty: "it contains no secret",
  nul: "a secret must not contain NUL; save the file as UTF-8",
  hash: "it could be a comment or a secret; for a comment, put a space after the #",
  "utf-8": "it is not valid UTF-8; save the file as UTF-8",
  tab: "it contains a tab; put one space between the name and the secret",
  invisible: "it contains an invisible character, such as a no-break space; remove it",
  space: "there is an extra space before or after the secret; remove it",
  comment: "it seems to end with a comment; put the comment on a line that starts with `# `",
  assignment: "it looks like the assignment of a variable; write only the secret",
  quotes: "the secret is in quotes; remove them",
  name: "the part before the space must be a name of 1 to 32 characters (A-Z a-z 0-9 . _ -)",
  length: `a secret must have 1 to ${SECRET_BYTES_MAX} bytes`,
  order: "the first word could be a name or the secret; write `name secret`, without a note",
  twice: "an earlier line has the same name (a secret without a name is called `default`)",
};

type Cause = keyof typeof CAUSES;

/** Returns the file's first secret. An error names the file, but shows nothing from it. */
export function readSecretFile(path: string): Uint8Array {
  const where = `TICKETING_SECRET_FILE ${shown(path)}`;
  const data = readFile(where, path, SECRET_FILE_BYTES_MAX);
  const refuse = (line: number, cause: Cause, hint = ""): never => {
    const at = line > 0 ? `, line ${line}` : "";
    throw new InvalidArgumentError(`${where}${at}: ${CAUSES[cause]}${hint}`);
  };
  if (!isUtf8(data)) refuse(0, "utf-8");
  const lines = new TextDecoder().decode(data).split(/\r\n|\r|\n/);
  const entries = lines.flatMap((text, at) => {
    if (text.includes("\0")) refuse(at + 1, "nul");
    return SKIPPED.test(text) ? [] : [{ line: at + 1, entry: text.replace(/^ +/, "") }];
  });
  const found = new Map<string, string>();
  for (const { line, entry } of entries) {
    const [word] = entry.split(" ", 1);
    const isExact = word.endsWith(EXACT);
    const isNamed = isExact || word !== entry;
    const name = isExact ? word.slice(0, -EXACT.length) : isNamed ? word : "default";
    const secret = isNamed ? entry.slice(word.length + 1) : entry;
    const doubt = isExact ? undefined : ambiguity(entry, secret, entries.length === 1);
    if (doubt !== undefined) refuse(line, doubt, EXACT_HINT);
    if (!/^[\w.-]{1,32}$/.test(name)) refuse(line, "name");
    const bytes = Buffer.byteLength(secret);
    if (bytes < 1 || bytes > SECRET_BYTES_MAX) refuse(line, "length");
    const mayBeNote = bytes < LONG_BYTES || secret.includes(" ");
    if (!isExact && name.length >= LONG_BYTES && mayBeNote) refuse(line, "order", EXACT_HINT);
    if (found.has(name)) refuse(line, "twice");
    found.set(name, secret);
  }
  const [first] = found.values();
  return Buffer.from(first ?? refuse(0, "empty"));
}

/** Like `readSecretFile`, but never waits for a pipe that has taken the file's place. */
export function readSecretAgain(path: string): Uint8Array {
  checkStillFile(`TICKETING_SECRET_FILE ${shown(path)}`, path);
  return readSecretFile(path);
}

/** Returns the reason why an entry could mean two secrets, if there is one. */
function ambiguity(entry: string, secret: string, isAlone: boolean): Cause | undefined {
  if (entry.startsWith("#") && !isAlone) return "hash";
  if (entry.includes("\t")) return "tab";
  if (INVISIBLE.test(entry)) return "invisible";
  if (entry.endsWith(" ") || secret.startsWith(" ")) return "space";
  if (/ (#|\/\/ |; )/.test(entry)) return "comment";
  if (/^(export |[^ ]* = |TICKETING_[^ =]*=)/.test(entry)) return "assignment";
  if (/^[^=]*(secret|token)=/i.test(entry)) return "assignment";
  const isQuoted = QUOTED.test(entry) || QUOTED.test(secret) || /^[\u2018-\u201f]/.test(secret);
  return isQuoted ? "quotes" : undefined;
}
