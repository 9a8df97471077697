/** The values in the harness's commands and in the answers to them. */

export type Value = number | bigint | string | Uint8Array | Value[];
export type Fields = Record<string, Value>;

/** Thrown for a command that this client does not support. */
export class Unsupported extends Error {}

export function bytes(fields: Fields, name: string): Uint8Array {
  const value = fields[name];
  if (!(value instanceof Uint8Array)) throw new Error(`${name} takes bytes`);
  return value;
}

export function list(value: Value): Uint8Array[] {
  return (Array.isArray(value) ? value : [value]) as Uint8Array[];
}
