// Checks single values. Each check returns what is wrong, or "" for a good value.
"use strict";

/**
 * @typedef {object} Setting A row of the server's table of settings.
 * @property {string} name
 * @property {string} default
 * @property {string} takes
 * @property {string} about
 * @property {string} kind "count", "duration", "size" or "choice"
 * @property {number} [low]
 * @property {number} [high]
 * @property {number} [step]
 * @property {string[]} [choices]
 */

/**
 * Returns whole milliseconds, rounded up, or NaN if the text isn't a duration.
 * @param {string} text
 */
function durationMs(text) {
  if (text === "0") return 0;
  const parts = new RegExp(SERVER.duration.pattern).exec(text);
  if (!text || !parts) return NaN;
  const billion = 10n ** 9n;
  let total = 0n;
  SERVER.duration.unitsMs.forEach((size, place) => {
    const [whole, fraction = ""] = (parts[place + 1] ?? "0").split(".");
    total += BigInt(whole + fraction.padEnd(9, "0")) * BigInt(size);
  });
  return Number((total + billion - 1n) / billion);
}

/**
 * Returns whole bytes, rounded down, or NaN if the text isn't a size.
 * @param {string} text
 */
function sizeBytes(text) {
  const parts = new RegExp(SERVER.size.pattern, "i").exec(text);
  if (!parts) return NaN;
  const [whole, fraction = ""] = parts[1].split(".");
  const unit = (parts[3] ? 1024n : 1000n) ** BigInt(" kmgt".indexOf((parts[2] ?? " ").toLowerCase()));
  return Number((BigInt(whole + fraction.padEnd(9, "0")) * unit) / 10n ** 9n);
}

/**
 * Returns a size as Kubernetes and systemd write it. Their names for a mebibyte differ.
 * @param {number} bytes
 * @param {string} mebibyte
 */
function sizeText(bytes, mebibyte) {
  return bytes % 2 ** 20 ? String(bytes) : `${bytes / 2 ** 20}${mebibyte}`;
}

/**
 * @param {Setting} setting
 * @param {string} text
 */
function checkSetting({ kind, low = 0, high = 0, step = 1, choices, takes }, text) {
  if (kind === "size") return Number.isNaN(sizeBytes(text)) ? `This must be ${takes}.` : "";
  const digits = text.replaceAll("_", "");
  const number = kind === "duration" ? durationMs(text) : /^[0-9]+$/.test(digits) ? Number(digits) : NaN;
  const isGood = choices ? choices.includes(text) : low <= number && number <= high && number % step === 0;
  return isGood ? "" : `This must be ${takes}.`;
}

/**
 * Returns a host as certificates and URLs spell it, without brackets, or "" if it is invalid.
 * @param {string} text
 */
function hostOf(text) {
  const bare = text.replace(/^\[(.*:.*)\]$/, "$1");
  if (/^[0-9a-f]*:[0-9a-f:.]+$/i.test(bare)) {
    try {
      return new URL(`http://[${bare}]`).hostname.slice(1, -1);
    } catch {
      return "";
    }
  }
  const labels = text.split(".");
  const isGood = /(^|\.)[0-9]+$/.test(text)
    ? labels.length === 4 && labels.every((label) => /^(0|[1-9][0-9]*)$/.test(label) && Number(label) < 256)
    : text.length <= 253 && labels.every((label) => /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/i.test(label));
  return isGood ? text.toLowerCase() : "";
}

/** @param {string} host */
function isAddress(host) {
  return host.includes(":") || /^[0-9.]+$/.test(host);
}

/** @param {string} host */
function isLoopback(host) {
  return host === "localhost" || host === "::1" || (isAddress(host) && host.startsWith("127."));
}

/** @param {string} text */
function checkHost(text) {
  const host = hostOf(text);
  if (!host) return "This must be one host: an IP address, a name of letters, digits, dots and hyphens, host:port, or a URL without a user. A list must be pasted, and name all three or five nodes.";
  if (host === "unix") return "The server would read this name as a Unix socket. Add its domain.";
  return host === "0.0.0.0" || host === "::" ? "This must be an address that clients can connect to." : "";
}

/**
 * @param {string} text
 * @param {number} lowest
 */
function checkPort(text, lowest) {
  const isGood = /^[0-9]+$/.test(text) && lowest <= Number(text) && Number(text) <= 65535;
  return isGood ? "" : `This must be a port from ${lowest} to 65535.`;
}

/** @param {string} text */
function checkFolder(text) {
  if (/[\p{C}\p{Zl}\p{Zp}]/u.test(text)) return "A path must not contain invisible characters.";
  if (/^[~"'-]/.test(text)) return `A path must not start with ${text[0]}. Write the full path.`;
  return /\s#/.test(text) ? "The server would take a space followed by # for a comment." : "";
}

/** @param {string} text */
function teamsOf(text) {
  return text.split(/[\s,]+/).filter(Boolean);
}

/** @param {string} text */
function checkTeams(text) {
  const teams = teamsOf(text);
  if (!teams.every((team) => /^[a-z0-9][a-z0-9._-]{0,31}$/.test(team))) {
    return "Each name must start with a lower-case letter or a digit, and have at most 32 of these, dots, hyphens and underscores.";
  }
  if (teams.includes("default")) return "The name default belongs to the secret that may use all keys.";
  return new Set(teams).size < teams.length ? "A name appears twice." : "";
}

/** @param {string} text */
function checkImage(text) {
  const part = "[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*";
  const isGood = new RegExp(`^(?:${part}:[0-9]+/)?${part}(?:/${part})*$`).test(text);
  return isGood ? "" : "This must be an image name in lower case without a tag, such as registry.example/locks.";
}

/** @param {string} text */
function checkNamespace(text) {
  const isGood = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/.test(text);
  return isGood ? "" : "This must be at most 63 lower-case letters, digits and inner hyphens.";
}
