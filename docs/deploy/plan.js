// Turns the answers into nodes, and into the settings of each node.
"use strict";

/**
 * @typedef {Record<string, string>} Answers The trimmed text of each field; "" if it is empty or unchecked.
 * @typedef {"client" | "peer" | "http" | "admin"} Port
 * @typedef {{slot: number, host: string, machine: string, ports: Record<Port, number>}} Member
 * @typedef {Record<string, string>} Settings The values of settings, by their names in the server's table.
 */

/** @type {Record<Port, number>} */
const USUAL_PORTS = SERVER.ports;
const PORT_NAMES = /** @type {Port[]} */ (Object.keys(USUAL_PORTS));
const LOOPBACK = "127.0.0.1";
const NODES_MAX = 5;
const [{ default: DEFAULT_MAX_LEASE }] = SERVER.settings.filter(({ name }) => name === "max-lease");
const DAEMON = "ticketingd";
const REFERENCE = "ticketing-server";

/**
 * @param {string} host
 * @param {number} port
 */
function address(host, port) {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** @param {number} port */
function everyInterface(port) {
  return `0.0.0.0:${port},[::]:${port}`;
}

/** @param {Settings} settings */
function variablesOf(settings) {
  /** @param {string} name */
  const variable = (name) => `TICKETING_${name.toUpperCase().replaceAll("-", "_")}`;
  return Object.fromEntries(Object.entries(settings).map(([name, value]) => [variable(name), value]));
}

class Plan {
  /** @param {Answers} answers */
  constructor(answers) {
    this.answers = answers;
    this.platform = answers.platform;
    this.isContainer = this.platform === "compose" || this.platform === "helm";
    this.isMemory = answers.mode === "memory";
    this.isDaemon = this.isMemory || answers.server === DAEMON;
    /** @type {typeof DAEMON | typeof REFERENCE} */
    this.program = this.isDaemon ? DAEMON : REFERENCE;
    /** The program that makes secrets and certificates. A setup with containers needs no Rust if it has Python anyway. */
    this.localProgram = this.isContainer && !this.isMemory ? REFERENCE : this.program;
    /** Whether the Debian package supplies the program and its unit. */
    this.isPackaged = this.platform === "systemd" && this.isDaemon;
    this.size = Number(answers.mode) || 1;
    this.isCluster = this.size > 1;
    this.hasTls = Boolean(answers.tls);
    this.hasClientCa = this.hasTls && Boolean(answers["client-ca"]);
    this.hasAdmin = !this.isMemory && Boolean(answers.admin);
    this.teams = teamsOf(answers.teams ?? "");
    /** The memory of each server in bytes, or NaN for no limit. */
    this.memory = sizeBytes(answers["max-memory"] ?? "");
    this.hasHosts = this.platform !== "helm" || Boolean(answers.external);
    this.isGrown = this.isCluster && this.platform !== "helm" && Boolean(answers.grow);
    /** Whether the nodes have their folders inside the data directory, as `node0`, `node1` and so on. */
    this.isNested = this.isCluster && !this.isGrown && Boolean(answers.nested);
    this.namespace = answers.namespace || "ticketing";
    this.image = answers.image || this.program;
    /** Whether the image has its default name, which no registry has. Nothing may try to pull it. */
    this.isImageLocal = !answers.image;
    const isCommand = this.platform === "command";
    this.venv = this.platform === "systemd" && !this.isPackaged ? "/opt/ticketing" : "venv";
    this.folder = answers.folder || (isCommand ? "secrets" : "/etc/ticketing");
    this.data = answers.data || (isCommand ? "data" : SERVER.stateDirectory);

    /** @type {Member[]} */
    this.nodes = [];
    for (let slot = 0; slot < this.size; slot++) {
      const host = hostOf(answers[`host-${slot}`] || LOOPBACK);
      const machine = host === "localhost" ? LOOPBACK : host;
      const offset = 10 * this.nodes.filter((node) => node.machine === machine).length;
      const ports = { ...USUAL_PORTS };
      for (const name of PORT_NAMES) {
        // The administration port is on 127.0.0.1, which all nodes with loopback addresses share.
        const usual = ports[name] + (name === "admin" && isLoopback(host) ? 10 * slot : offset);
        ports[name] = Number(answers[`${name}-${slot}`] || usual);
      }
      this.nodes.push({ slot, host, machine, ports });
    }
    this.isLocal = this.hasHosts && this.nodes.every((node) => isLoopback(node.host));
    /** In a container, even requests from the same machine arrive from another address. */
    this.isExposed = this.isContainer || !this.isLocal;
    /** Whether containers publish their ports only on loopback addresses. A server can't see that. */
    this.isPublishedLocally = this.platform === "compose" && this.isLocal;
    this.allowsPlaintext = this.isLocal ? this.isPublishedLocally : Boolean(answers["allow-plaintext"]);
    this.usualGrace = SERVER.usualLease;
    const maxLease = answers["max-lease"];
    if (this.isMemory && maxLease && durationMs(maxLease) > durationMs(this.usualGrace)) this.usualGrace = maxLease;
    this.grace = answers["restart-grace"] || this.usualGrace;
    /** Whether the first start pauses for so long that the page shows how to skip that. A grown cluster has its data. */
    this.hasLongPause = !this.isGrown && durationMs(this.grace) > durationMs(SERVER.usualLease);
    /**
     * Whether --max-lease must be set to the grace, which never raises its default.
     * In memory mode, a start without the pause must still refuse leases that would outlast the next pause.
     */
    this.needsMaxLease = durationMs(this.grace) > durationMs(DEFAULT_MAX_LEASE) || (this.isMemory && this.hasLongPause);
    /** The value of an empty --max-lease if it follows the grace, or "". */
    this.usualMaxLease = this.needsMaxLease || (this.isMemory && durationMs(this.grace) > 0) ? this.grace : "";
  }

  /** @param {Port} name */
  asksFor(name) {
    if (name === "client") return true;
    if (this.platform === "helm") return false;
    return name === "peer" ? this.isCluster : name === "http" || (this.hasAdmin && this.platform === "command");
  }

  /** @param {string} name The name of a setting that has its own field. */
  accepts(name) {
    if (name === "failover-grace") return !this.isMemory;
    if (name === "allow-plaintext") return !this.isLocal;
    if (name === "relay") return this.isCluster;
    return !(this.isDaemon && SERVER.notInDaemon.includes(name));
  }

  /** The addresses that clients connect to. */
  get endpoints() {
    if (!this.hasHosts) return this.podNames.map((name) => address(name, USUAL_PORTS.client));
    return this.nodes.map(({ host, ports }) => address(host, ports.client));
  }

  /** The host names that the Helm chart gives the nodes. */
  get podNames() {
    return this.nodes.map(({ slot }) => `ticketing-${slot}.ticketing-nodes.${this.namespace}.svc`);
  }

  get url() {
    return `${this.hasTls ? "ticketings" : "ticketing"}://${this.endpoints.join(",")}`;
  }

  /** The secret files, by the setting that names each one. */
  get secrets() {
    return {
      "secret-file": "secret",
      ...(this.isCluster && { "cluster-secret-file": "cluster-secret" }),
      ...(!this.isMemory && { "http-token-file": "console-token" }),
      ...(this.hasAdmin && { "admin-secret-file": "admin-secret" }),
    };
  }

  /** Every file that a server reads, by the setting that names it. */
  get files() {
    const peers = { "peer-tls-cert": "server.pem", "peer-tls-key": "server.key", "peer-tls-ca": "ca.pem" };
    return {
      ...this.secrets,
      ...(this.teams.length > 0 && { "secret-file": "all-secrets", "access-file": "access" }),
      ...(this.hasTls && { "tls-cert": "server.pem", "tls-key": "server.key" }),
      ...(this.hasClientCa && { "tls-client-ca": "clients-ca.pem" }),
      ...(this.hasTls && this.isCluster && peers),
    };
  }

  /** The limits and other settings that have their own fields. */
  get chosen() {
    const names = SERVER.settings.map(({ name }) => name).filter((name) => this.accepts(name));
    const given = names.map((name) => [name, this.answers[name]]).filter(([, text]) => text);
    return { ...(this.needsMaxLease && { "max-lease": this.grace }), ...Object.fromEntries(given) };
  }

  /**
   * The name under which other nodes reach a node. Containers can't reach their machine's loopback address.
   * @param {Member} node
   */
  peerOf(node) {
    return this.isPublishedLocally ? { host: `node${node.slot}`, port: USUAL_PORTS.peer } : { host: node.host, port: node.ports.peer };
  }

  /**
   * Whether a node with a lower slot runs on the same machine.
   * @param {Member} node
   */
  sharesMachine({ slot }) {
    return this.isLocal && slot > 0;
  }

  /**
   * Node 0 has the directory of a durable server, so that it finds the tickets after `grow`.
   * @param {Member} node
   */
  dataOf(node) {
    const data = this.data.replace(/\/+$/, "");
    if (this.isNested) return `${data}/node${node.slot}`;
    return this.sharesMachine(node) ? `${data}-${node.slot}` : this.data;
  }

  /**
   * @param {Member} node
   * @returns {Settings}
   */
  settingsOf(node) {
    const ports = this.isContainer ? USUAL_PORTS : node.ports;
    /** @param {number} port */
    const listen = (port) => (this.isExposed ? everyInterface(port) : address(node.host, port));
    const folder = this.isContainer ? "/etc/ticketing" : this.folder.replace(/\/+$/, "");
    const cluster = this.nodes.map((each, slot) => {
      const { host, port } = this.peerOf(each);
      return `${address(host, port)}/${this.endpoints[slot]}`;
    });
    const hasName = !this.isMemory && !isAddress(node.host) && !isLoopback(node.host);
    // Only the units and the images have a folder for the socket.
    const admin = this.platform === "command" ? address(LOOPBACK, ports.admin) : SERVER.adminSocket;
    const data = this.isContainer ? SERVER.imageData : this.dataOf(node);
    return {
      ...(this.isCluster && { slot: String(node.slot), cluster: cluster.join(",") }),
      listen: listen(ports.client),
      ...(this.isCluster && { "peer-listen": listen(ports.peer) }),
      "http-listen": listen(ports.http),
      ...(hasName && { "http-host": node.host }),
      ...((this.hasAdmin || this.isContainer) && { "admin-listen": this.hasAdmin ? admin : "off" }),
      "data-dir": this.isMemory ? "off" : data,
      ...(this.allowsPlaintext && { "allow-plaintext": "on" }),
      ...Object.fromEntries(Object.entries(this.files).map(([name, file]) => [name, `${folder}/${file}`])),
      ...this.chosen,
    };
  }
}
