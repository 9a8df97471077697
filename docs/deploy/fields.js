// Defines the fields: what each one asks, when it applies, and what it refuses.
"use strict";

/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {"text" | "checkbox" | "radio" | "select"} type
 * @property {string[][]} [options] A value, a label and possibly a hint for each option.
 * @property {string} [initial]
 * @property {(plan: Plan) => string} [hint]
 * @property {(plan: Plan) => string} [usual] The value that an empty field stands for.
 * @property {(plan: Plan) => boolean} [applies]
 * @property {(text: string, plan: Plan) => string} [check]
 *
 * @typedef {object} Group
 * @property {string} title
 * @property {"cards" | "node" | "plain" | "folded"} look
 * @property {Field[]} fields
 */

const PORT_LABELS = { client: "Client port", peer: "Peer port", http: "HTTP port", admin: "Admin port" };

/**
 * @param {number} slot
 * @returns {Field}
 */
function hostField(slot) {
  return {
    name: `host-${slot}`,
    label: "Host name or IP address",
    type: "text",
    hint: () => (slot === 0 ? "You can paste host:port, a URL, or a list of all nodes." : ""),
    usual: () => LOOPBACK,
    applies: (plan) => plan.hasHosts && slot < plan.size,
    check(text, plan) {
      if (!hostOf(text) && answersInHost(text, slot, plan.size, false)) return "Press Enter to fill in the fields from this text.";
      const inTheWay = slotInTheWay(answersInHost(text, slot, plan.size, true) ?? {}, slot, plan.answers);
      if (inTheWay >= 0) return `This must be one host. As a list, it would replace what you entered for node ${inTheWay}. To paste a list, clear that first.`;
      const problem = text && checkHost(text);
      if (problem) return problem;
      const { host } = plan.nodes[slot];
      if (plan.platform === "helm" && isLoopback(host)) return "Enter the host that leads to this node.";
      if (plan.platform === "systemd" && plan.isCluster && isLoopback(host)) return "With systemd, each node needs its own machine.";
      const first = plan.nodes.findIndex((node) => node.host === host);
      if (first < slot && !isLoopback(host)) {
        const why = plan.platform === "helm" ? "it gets its own load balancer" : "the loss of one machine must not stop two nodes";
        return `Node ${first} has this host too. Each node needs its own, because ${why}.`;
      }
      const isOutOfReach = isLoopback(host) && plan.nodes.some((node) => node.host && !isLoopback(node.host));
      return isOutOfReach ? "Enter a host that the other nodes can reach." : "";
    },
  };
}

/**
 * @param {number} slot
 * @param {Port} port
 * @returns {Field}
 */
function portField(slot, port) {
  /** @type {(node: Member, name: Port) => string} */
  const socket = ({ machine, ports }, name) =>
    address(name === "admin" && isLoopback(machine) ? LOOPBACK : machine, ports[name]);
  return {
    name: `${port}-${slot}`,
    label: PORT_LABELS[port],
    type: "text",
    usual: (plan) => String(plan.nodes[slot].ports[port]),
    applies: (plan) => plan.hasHosts && slot < plan.size && plan.asksFor(port),
    check(text, plan) {
      // The unit gives the server no privileges, so it can't bind a port below 1024.
      const problem = text && checkPort(text, plan.platform === "systemd" ? 1024 : 1);
      if (problem) return problem;
      const asked = PORT_NAMES.filter((name) => plan.asksFor(name));
      const sockets = plan.nodes.flatMap((node) => asked.map((name) => socket(node, name)));
      const own = socket(plan.nodes[slot], port);
      return sockets.indexOf(own) === sockets.lastIndexOf(own) ? "" : "This host uses the port twice.";
    },
  };
}

/**
 * @param {string} text
 * @param {Plan} plan
 */
function checkPlace(text, plan) {
  const problem = checkFolder(text);
  if (problem || !text || plan.platform === "command") return problem;
  if (!/^\/+[^/]/.test(text) || /\/\.\.?(\/|$)/.test(text)) return "This must be the full path of a folder below /.";
  const isHidden = plan.platform === "systemd" && /^\/+(home|root|tmp|var\/+tmp|run\/+user)(\/|$)/.test(text);
  return isHidden ? "The unit hides home folders and temporary folders from the server." : "";
}

/**
 * @param {string} text
 * @param {Plan} plan
 */
function checkData(text, plan) {
  if (text === "off") return "With off, the server would keep its tickets only in memory. Name a folder, or choose “In memory”.";
  const hasSiblings = !plan.isNested && plan.nodes.some((node) => plan.sharesMachine(node));
  const lacksName = hasSiblings && /(^|\/)\.{0,2}\/*$/.test(plan.data.replace(/(.)\/+$/, "$1"));
  return checkPlace(text, plan) || (lacksName ? "This must end with a name, because other nodes get folders beside it." : "");
}

/** @param {Plan} plan */
function dataHint(plan) {
  const same = "If a server has run here before, name its directory, or its tickets are forgotten.";
  if (plan.isNested) return `${same} Each node has a folder in it.`;
  const beside = plan.nodes.some((node) => plan.sharesMachine(node));
  return beside ? `${same} Further nodes on a machine get folders beside it, whose names end with their slots.` : same;
}

/**
 * Returns how --max-lease contradicts the clients' longest lease, or "". A longest lease of 0 declines the pause.
 * @param {string} text
 * @param {Plan} plan
 */
function checkMaxLease(text, plan) {
  const [limit, longest] = [text, plan.grace].map(durationMs);
  const advice = "Clear this field, or change “Longest lease of your clients”.";
  if (limit < longest) return `The server would refuse your clients' longest lease, which is ${plan.grace}. ${advice}`;
  const outlastsPause = plan.isMemory && longest > 0 && limit > longest;
  return outlastsPause ? `A restart pauses for only ${plan.grace}, so the server could then grant a key that is still held. ${advice}` : "";
}

/**
 * @param {Setting} setting
 * @returns {Field}
 */
function settingField(setting) {
  const { name, about, choices } = setting;
  return {
    name,
    label: `--${name}`,
    type: choices ? "select" : "text",
    options: choices?.map((choice) => [choice === setting.default ? "" : choice, choice]),
    hint: () => `${about[0].toUpperCase()}${about.slice(1)}.`,
    usual(plan) {
      if (name === "keepalive" && plan.isCluster) return SERVER.clusterKeepalive;
      return (name === "max-lease" && plan.usualMaxLease) || setting.default;
    },
    applies: (plan) => plan.accepts(name),
    check: (text, plan) => text && (checkSetting(setting, text) || (name === "max-lease" ? checkMaxLease(text, plan) : "")),
  };
}

/**
 * @param {Setting} setting
 * @returns {Field}
 */
function restartGraceField(setting) {
  return {
    ...settingField(setting),
    label: "Longest lease of your clients",
    initial: SERVER.usualLease,
    hint: (plan) =>
      `A lease is ${SERVER.usualLease} unless a client sets its own. This becomes --restart-grace: ` +
      (plan.isMemory
        ? "a restart forgets all tickets, so the server then grants nothing for this long, and it refuses longer leases."
        : "a server without data may have lost its disk, so it grants nothing for this long. This delays the first start too, but no normal restart.") +
      ` With 0, it grants at once. Above ${DEFAULT_MAX_LEASE}, this also becomes --max-lease, unless you set that below.`,
    usual: (plan) => plan.usualGrace,
  };
}

/**
 * @param {Setting} setting
 * @returns {Field}
 */
function memoryField(setting) {
  return {
    ...settingField(setting),
    label: "Memory of each server",
    initial: "1GiB",
    hint: (plan) =>
      "The server refuses requests and connections before it needs more" +
      (plan.platform === "command" ? "." : ", and the system enforces this limit.") +
      " At start, it logs how many fit. Leave this empty for no limit.",
    check(text, plan) {
      const least = plan.isMemory ? SERVER.size.leastInMemory : SERVER.size.leastOnDisk;
      if (plan.memory < least) return `This must be at least ${sizeText(least, "MiB")}.`;
      return text && (checkSetting(setting, text) || (Number.isSafeInteger(plan.memory) ? "" : "No machine has that much."));
    },
  };
}

/** @type {Group[]} */
const GROUPS = [
  {
    title: "What to run",
    look: "cards",
    fields: [
      {
        name: "mode",
        label: "",
        type: "radio",
        initial: "durable",
        options: [
          ["memory", "In memory", "Runs ticketingd. A restart forgets all tickets."],
          ["durable", "Durable server", "Survives crashes and power failures."],
          ["3", "Three nodes", "Survives the loss of one node."],
          ["5", "Five nodes", "Survives the loss of two nodes."],
        ],
      },
    ],
  },
  {
    title: "Which server",
    look: "cards",
    fields: [
      {
        name: "server",
        label: "",
        type: "radio",
        initial: DAEMON,
        options: [
          [DAEMON, DAEMON, "Recommended. One small binary."],
          [REFERENCE, REFERENCE, "In Python. It also has gRPC and protocol version 3."],
        ],
        hint: () => "Either opens the other's data. Before you change a running server, read docs/python-server.md.",
        applies: (plan) => !plan.isMemory,
      },
    ],
  },
  {
    title: "How to run it",
    look: "cards",
    fields: [
      {
        name: "platform",
        label: "",
        type: "radio",
        initial: "command",
        options: [["command", "Command line"], ["systemd", "systemd"], ["compose", "Compose"], ["helm", "Helm"]],
        check: (text, plan) => (text === "helm" && !plan.isCluster ? "The Helm chart runs three or five nodes." : ""),
      },
    ],
  },
  {
    title: "Containers",
    look: "plain",
    fields: [
      {
        name: "image",
        label: "Image",
        type: "text",
        usual: (plan) => plan.program,
        applies: (plan) => plan.isContainer,
        check: (text) => text && checkImage(text),
      },
      {
        name: "namespace",
        label: "Namespace",
        type: "text",
        usual: (plan) => plan.namespace,
        applies: (plan) => plan.platform === "helm",
        check: (text) => text && checkNamespace(text),
      },
      {
        name: "external",
        label: "Clients connect from outside Kubernetes",
        type: "checkbox",
        hint: () => "Each node gets a load balancer.",
        applies: (plan) => plan.platform === "helm",
      },
    ],
  },
  ...Array.from({ length: NODES_MAX }, (_, slot) => ({
    title: `Node ${slot}`,
    look: /** @type {const} */ ("node"),
    fields: [hostField(slot), ...PORT_NAMES.map((port) => portField(slot, port))],
  })),
  {
    title: "Security",
    look: "plain",
    fields: [
      { name: "tls", label: "Encrypt connections with TLS", type: "checkbox", initial: "on" },
      { name: "client-ca", label: "Clients must present a certificate", type: "checkbox", applies: (plan) => plan.hasTls },
      {
        name: "allow-plaintext",
        label: "Allow plain text between machines",
        type: "checkbox",
        hint: () => "Anyone who can read the network sees what isn't encrypted. This also opens the console to other machines, and it has no TLS.",
        applies: (plan) => plan.accepts("allow-plaintext"),
        check: (text, plan) => (text || plan.hasTls ? "" : "Without TLS, keys and tokens cross the network in plain text. Turn TLS on, or allow this."),
      },
      {
        name: "admin",
        label: "Allow admin commands on the server's machine",
        type: "checkbox",
        initial: "on",
        hint: (plan) => `Backups and forced releases need it.${plan.asksFor("admin") ? " Give the commands the admin port with --address." : ""}`,
        applies: (plan) => !plan.isMemory,
      },
      {
        name: "teams",
        label: "Teams with their own keys",
        type: "text",
        hint: () => "Names, separated by commas. The team billing gets a secret that may use only keys that start with billing/.",
        check: checkTeams,
      },
      {
        name: "folder",
        label: "Folder for secrets and certificates",
        type: "text",
        usual: (plan) => plan.folder,
        applies: (plan) => plan.platform !== "helm",
        check: checkPlace,
      },
    ],
  },
  {
    title: "Tickets",
    look: "plain",
    fields: [
      {
        name: "grow",
        label: "Node 0 has been a durable server",
        type: "checkbox",
        hint: () => "The cluster keeps that server's tickets. This box must be checked whenever you come back to this page.",
        applies: (plan) => plan.isCluster && plan.platform !== "helm",
      },
      {
        name: "nested",
        label: "The data directory already has a folder such as node0",
        type: "checkbox",
        hint: () => "Check this if your nodes keep their tickets in node0, node1 and so on.",
        applies: (plan) => plan.isCluster && !plan.isContainer && !plan.isGrown,
      },
      {
        name: "data",
        label: "Data directory",
        type: "text",
        hint: dataHint,
        usual: (plan) => plan.data,
        applies: (plan) => !plan.isMemory && !plan.isContainer,
        check: checkData,
      },
      ...SERVER.settings.filter(({ name }) => name === "restart-grace").map(restartGraceField),
      ...SERVER.settings.filter(({ name }) => name === "max-memory").map(memoryField),
    ],
  },
  {
    title: "Limits and logs",
    look: "folded",
    fields: SERVER.settings.filter(({ name }) => !["allow-plaintext", "restart-grace", "max-memory"].includes(name)).map(settingField),
  },
];
