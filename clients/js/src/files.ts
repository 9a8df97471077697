/** Reads the files that settings name. Pipes and devices may block, be used up or never end. */

import { closeSync, openSync, readSync, statSync } from "node:fs";
import { InvalidArgumentError } from "./errors.js";

const CHUNK_BYTES = 2 ** 16;

/** Returns a file's content. Throws InvalidArgumentError if it can't be read or is too large. */
export function readFile(where: string, path: string, bytesMax: number): Buffer {
  let content: Buffer;
  try {
    content = readStart(path, bytesMax + 1);
  } catch (cause) {
    throw unreadable(where, path, cause);
  }
  if (content.length > bytesMax) {
    throw new InvalidArgumentError(`${where} is larger than ${bytesMax / 2 ** 20} MiB`);
  }
  return content;
}

/** Reads until the file ends, or at least `enough` bytes are read. */
function readStart(path: string, enough: number): Buffer {
  const file = openSync(path, "r");
  try {
    const chunk = Buffer.alloc(CHUNK_BYTES);
    const parts: Buffer[] = [];
    for (let size = 0, got = 1; got > 0 && size < enough; size += got) {
      got = readSync(file, chunk, 0, chunk.length, null);
      parts.push(Buffer.from(chunk.subarray(0, got)));
    }
    return Buffer.concat(parts);
  } finally {
    closeSync(file);
  }
}

/** Whether something other than a regular file is at this path. */
export function isSpecial(path: string): boolean {
  try {
    return !statSync(path).isFile();
  } catch {
    return false; // Reading the file reports the cause.
  }
}

/** Throws InvalidArgumentError if a pipe or the like has taken a file's place. */
export function checkStillFile(where: string, path: string): void {
  if (isSpecial(path)) throw new InvalidArgumentError(`${where} is not a file`);
}

/** Returns the error for a file that can't be read. It points out a `~` or `$HOME` in the path. */
function unreadable(where: string, path: string, cause: unknown): InvalidArgumentError {
  const { code, message } = cause as NodeJS.ErrnoException;
  const found = code === "ENOENT" && /(?:^|[/\\])(~|\$HOME|\$\{HOME\})([/\\].*|$)/.exec(path);
  // Deno throws on reading a variable that the program has no permission for.
  const home = (found && process.env.HOME) || "/home/USER";
  const hint = found
    ? `; nothing expanded ${found[1]}, so write the full path, such as ${home}${found[2]}`
    : "";
  return new InvalidArgumentError(`${where} can't be read: ${message}${hint}`, { cause });
}
