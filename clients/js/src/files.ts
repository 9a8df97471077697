/** Tells files that can be read again from pipes and devices, which may block or be used up. */

import { statSync } from "node:fs";
import { InvalidArgumentError } from "./errors.js";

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
export function unreadable(where: string, path: string, cause: unknown): InvalidArgumentError {
  const { code, message } = cause as NodeJS.ErrnoException;
  const found = code === "ENOENT" && /(?:^|[/\\])(~|\$HOME|\$\{HOME\})([/\\].*|$)/.exec(path);
  // Deno throws on reading a variable that the program has no permission for.
  const home = (found && process.env.HOME) || "/home/USER";
  const hint = found
    ? `; nothing expanded ${found[1]}, so write the full path, such as ${home}${found[2]}`
    : "";
  return new InvalidArgumentError(`${where} can't be read: ${message}${hint}`, { cause });
}
