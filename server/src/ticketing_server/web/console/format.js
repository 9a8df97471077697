// Turns values from the server into text for people.

const LANGUAGES = {
  c: "C", csharp: "C#", go: "Go", java: "Java", javascript: "JavaScript", python: "Python",
  ruby: "Ruby", rust: "Rust",
};

export const NONE = "–";

export function count(value) {
  return value === null || value === undefined ? NONE : value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 1 : 0 });
}

export function plural(value, one, many = `${one}s`) {
  return `${count(value)} ${value === 1 ? one : many}`;
}

// Writes a duration with at most two units, such as "3 min 20 s".
export function duration(seconds) {
  if (seconds === null || seconds === undefined) return NONE;
  if (seconds < 0.001) return "< 1 ms";
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  const whole = Math.round(seconds);
  const units = [["d", 86400], ["h", 3600], ["min", 60], ["s", 1]];
  const first = units.findIndex(([, size]) => whole >= size);
  const [name, size] = units[first];
  const rest = units[first + 1];
  const more = rest ? Math.floor((whole % size) / rest[1]) : 0;
  return `${Math.floor(whole / size)} ${name}${more ? ` ${more} ${rest[0]}` : ""}`;
}

// Writes a waiter's time, to follow "at least". It omits downtime, and a node that has loaded a snapshot
// counts it from the client's last reconnection.
export const lowerBound = (seconds) => (seconds < 0.001 ? "0 ms" : duration(seconds));

// Writes how long a ticket has been held. Only in memory mode is that exact: a stored ticket outlives
// restarts and changes of leader, and its clock stands still during them.
export const heldFor = ({ mode }, { held_s }) => (mode === "memory" ? duration(held_s) : `≥ ${lowerBound(held_s)}`);

// Writes a bound of a histogram's bucket without rounding it. Returns the number and the unit.
function bound(seconds) {
  if (seconds < 1) return [Math.round(seconds * 1e6) / 1000, "ms"];
  return seconds < 60 ? [seconds, "s"] : [seconds / 60, "min"];
}

// Writes a bucket, such as "1–5 min". The last bucket has no upper bound.
export function bucket(bounds) {
  if (!bounds) return NONE;
  const [lower, upper] = bounds;
  if (upper === null) return `> ${bound(lower).join(" ")}`;
  const to = bound(upper);
  if (lower === 0) return `≤ ${to.join(" ")}`;
  const [from, unit] = bound(lower);
  return `${from}${unit === to[1] ? "" : ` ${unit}`}–${to.join(" ")}`;
}

// Says what the bucket of the 99th percentile proves.
export function percentile99([lower, upper]) {
  return upper === null ? `at least 1 % over ${bound(lower).join(" ")}` : `99 % within ${bound(upper).join(" ")}`;
}

// Invisible characters and unusual spaces. A joiner is fine inside a word that may need it.
const DECEPTIVE = /(?<=[^ -~])[\u200c\u200d](?=[^ -~])|((?! )[\p{Cf}\p{Zs}])/gu;
const escaped = (character) => encodeURIComponent(character).toLowerCase().replaceAll("%", "\\x");

// Keeps a name in a right-to-left script from reordering the plain text around it.
export const isolated = (name) => (/[^ -~]/.test(name) ? `\u2068${name}\u2069` : name);

// Says how a ticket or a waiter shares its key.
export const sharing = ({ limit, shared }) => (shared ? "reader" : limit > 1 ? `limit ${count(limit)}` : "exclusive");

// Splits a label such as "checkout-api-2;python/0.1.0" into the client's name and its language.
export function client(item) {
  const label = readable(item.label || item.last_label || "").replace(DECEPTIVE, (found, hidden) => (hidden ? escaped(found) : found));
  const at = label.lastIndexOf(";");
  if (at < 0) return { name: label || `client ${item.client}`, language: "" };
  const [language] = label.slice(at + 1).split("/");
  return { name: label.slice(0, at), language: Object.hasOwn(LANGUAGES, language) ? LANGUAGES[language] : language };
}

const NEXT = String.raw`\\x[89ab].`;
const SEQUENCE = new RegExp(String.raw`\\x[cd].${NEXT}|\\xe.(?:${NEXT}){2}|\\xf.(?:${NEXT}){3}|\\x..`, "g");
const HIDDEN = /[\p{Cc}\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f\ufeff]/u;

// The server sends keys as ASCII, with \xNN for every other byte. Returns such a key as text. Control
// characters, direction marks and invalid bytes stay escaped, and so does what would be misread: a
// space at either end, and a backslash that looks like an escape.
export function readable(key) {
  return key.replace(SEQUENCE, (bytes, at) => {
    let character;
    try {
      character = decodeURIComponent(bytes.replaceAll("\\x", "%"));
    } catch {
      return bytes;
    }
    const rest = key.slice(at + bytes.length);
    const isAmbiguous = character === " " ? !at || !rest : character === "\\" && /^x[0-9a-fA-F]{2}/.test(rest);
    return isAmbiguous || HIDDEN.test(character) ? bytes : character;
  });
}
