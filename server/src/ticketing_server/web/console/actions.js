// The dialog in which an administrator confirms an action.

import { h, update } from "./dom.js";
import { client, count, isolated, plural, readable } from "./format.js";
import { act, query } from "./server.js";

const dialog = document.getElementById("dialog");
// The secret is only remembered until the page is closed.
let secret = "";

// `action` is { path, title, text, button, parameters, choices, explain }. Calls `report` with the text
// and the kind of a notice, if there is news of the action that the dialog can't show.
export function confirm(action, report) {
  const progress = h("p", { class: "warning", role: "status" });
  const error = h("p", { class: "error", role: "alert" });
  const reason = h("input", { name: "reason", required: true, maxlength: 200, autocomplete: "off", placeholder: "Appears in the server's log" });
  const password = h("input", { name: "secret", type: "password", required: true, autocomplete: "off" });
  password.value = secret;
  const choice = action.choices && h("select", { name: "slot" }, action.choices.map(([value, text]) => h("option", { value }, text)));
  const submit = h("button", { class: action.isDanger ? "danger solid" : "primary" }, action.button);
  const cancel = h("button", { type: "button" }, "Cancel");
  const form = h("form", {},
    h("h2", { id: "dialog-title" }, action.title),
    h("p", { "aria-live": "polite", "data-path": action.path }, action.text),
    choice && h("label", {}, "New leader", choice),
    h("label", {}, "Reason", reason),
    h("label", {}, "Secret of an administrator", password),
    progress,
    error,
    h("div", { class: "buttons" }, cancel, submit));
  cancel.addEventListener("click", () => dialog.close());
  const isOpen = () => dialog.open && form.isConnected;
  const reportPending = () => report(`“${action.button}” was sent and may still take effect. The server hasn't answered yet.`, "pending");
  function setPending(isPending) {
    submit.disabled = isPending;
    cancel.textContent = isPending ? "Close" : "Cancel";
    progress.textContent = isPending ? "Waiting for the server. The request may take effect even if you close this dialog." : "";
    if (isPending) dialog.addEventListener("close", reportPending, { once: true });
    else dialog.removeEventListener("close", reportPending);
  }
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    error.textContent = "";
    setPending(true);
    const parameters = { ...action.parameters, reason: reason.value, ...(choice && { slot: choice.value }) };
    try {
      const answer = await act(action.path, parameters, password.value);
      secret = password.value;
      if (isOpen()) dialog.close();
      report(answer, "good");
    } catch (failure) {
      const unknown = `The server doesn't answer. “${action.button}” may or may not have taken effect.`;
      const refusal = (await action.explain?.(failure)) ?? failure.message;
      if (isOpen()) {
        error.textContent = failure.status ? refusal : unknown;
        if (failure.status === 401) password.select();
      } else {
        report(failure.status ? `“${action.button}” failed. ${refusal}` : unknown, "bad");
      }
    }
    setPending(false);
  });
  dialog.replaceChildren(form);
  dialog.showModal();
  reason.focus();
}

// Returns what to say if the server doesn't know the ticket, or null after any other failure.
async function hasEnded(key, ticket, failure) {
  const now = failure.status === 404 && await query("key", { key }).catch(() => null);
  if (!now) return null;
  const holders = now.holder_count > 1 ? `${count(now.holder_count)} others hold` : `${now.ticket ? isolated(client(now.ticket).name) : "Nobody"} holds`;
  return `The ticket of ${isolated(client(ticket).name)} had already ended, so nothing has changed. ${holders} ${readable(key)} now.`;
}

// `isFirstPage` says whether `queue` begins with the waiter at the front.
export function release({ key, holder_count, queue, waiters }, ticket, isFirstPage) {
  const others = holder_count > 1 ? ` ${plural(holder_count - 1, "other holder keeps", "other holders keep")} the key.` : "";
  const next = isFirstPage && queue.find((waiter) => waiter.state === "attached");
  const queued = waiters ? `The queue has ${plural(waiters, "waiter")}.` : "Nobody is waiting.";
  return {
    path: "release",
    parameters: { key, token: ticket.token },
    title: `End the ticket of ${isolated(client(ticket).name)}?`,
    text: `It loses ${ticket.keys.map(readable).join(", ")} at once, even if it is still working.${others} ${next ? `${isolated(client(next).name)} is next in the queue.` : queued}`,
    button: "End ticket",
    explain: (failure) => hasEnded(key, ticket, failure),
    isDanger: true,
  };
}

export function transfer({ node }) {
  const voters = node.members.filter((member) => member.kind === "voter" && member.slot !== node.slot && member.up);
  return {
    path: "transfer",
    parameters: {},
    title: "Transfer leadership?",
    text: "Clients reconnect to the new leader. They keep their tickets and their places in the queues.",
    button: "Transfer leadership",
    choices: [["", "the most up-to-date node"], ...voters.map(({ slot }) => [slot, `node ${slot}`])],
  };
}

function withoutThisNode({ slot, members }) {
  const voters = members.filter((member) => member.kind === "voter");
  const size = voters.length;
  const needed = Math.floor(size / 2) + 1;
  const left = voters.filter((member) => member.up && member.slot !== slot).length;
  if (left >= needed) return "If it leads, another node takes over first. Clients go on with the other nodes.";
  // Nodes that are cut off from this one may have a majority of their own.
  if (!size || voters.filter((member) => !member.up).length >= needed) return "This node reaches too few other nodes to know whether the cluster works without it.";
  return `This stops the cluster. It needs ${needed} of its ${plural(size, "node")}, and ${left ? `only ${left}` : "none"} would be left. Clients can't acquire keys until enough nodes are back.`;
}

export function drain({ mode, node }) {
  return {
    path: "drain",
    parameters: {},
    title: mode === "cluster" ? `Shut down node ${node.slot}?` : "Shut down this server?",
    text: {
      cluster: mode === "cluster" && withoutThisNode(node),
      durable: "Clients can't acquire keys until the server runs again. Tickets and queues are kept on disk.",
      memory: "Clients can't acquire keys until the server runs again. All tickets and queues are lost.",
    }[mode],
    button: "Shut down",
    isDanger: true,
  };
}

// Keeps the text of an open "Shut down" dialog true while nodes come and go.
export function updateDrain(server) {
  const text = dialog.querySelector("[data-path=drain]");
  if (text) update(text, document.createTextNode(drain(server).text));
}
