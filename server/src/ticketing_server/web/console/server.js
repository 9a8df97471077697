// Sends requests to the server that this page came from.

const TIMEOUT_MS = 5000;

// The server answered with an error. `text` says what to do.
export class Refused extends Error {
  constructor(status, text) {
    super(text);
    this.status = status;
  }
}

// Some refusals are worded for the command line, where they follow a prefix.
const sentence = (text) => text.replace(/^[a-z]/, (letter) => letter.toUpperCase()).replace(/[^.]$/, "$&.");

let token = "";

export function setToken(value) {
  token = value;
}

async function send(path, parameters, options, secret) {
  // The server has only ASCII secrets, and `fetch` would fail as if the server didn't answer.
  if (/[^\t -~]/.test(secret)) throw new Refused(401, "This secret is wrong: a secret has only ASCII letters, digits and punctuation.");
  const query = new URLSearchParams(parameters);
  const answer = await fetch(`console/${path}?${query}`, {
    ...options,
    cache: "no-store",
    headers: secret ? { Authorization: `Bearer ${secret}` } : {},
  });
  // The server never answers with these. A proxy does if it can't reach the server.
  if (answer.status >= 500) throw new Error(`a proxy answered with ${answer.status}`);
  if (!answer.ok) throw new Refused(answer.status, sentence((await answer.text()).trim()));
  return answer;
}

// Returns the data of a view.
export async function query(path, parameters = {}) {
  const answer = await send(path, parameters, { signal: AbortSignal.timeout(TIMEOUT_MS) }, token);
  return answer.json();
}

// Carries out an action, and returns what the server says about it.
export async function act(path, parameters, secret) {
  const answer = await send(path, parameters, { method: "POST" }, secret);
  return (await answer.text()).trim();
}
