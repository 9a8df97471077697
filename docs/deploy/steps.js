// Writes the commands and files for each way to run the servers.
"use strict";

/**
 * @typedef {object} Block Text to copy.
 * @property {string} id
 * @property {string} name
 * @property {string[]} lines
 * @typedef {{title: string, text?: string, blocks: Block[], isFolded?: boolean}} Step
 */

/** Docker's name for the volume of a durable server, which consists of the project's name and the service's name. */
const DURABLE_VOLUME = "ticketing_ticketing";
const BACKUPS = "/var/backups/ticketing";
const LAST_COMMAND = "The last command restores the pause for later starts, so run it even if an earlier one fails or is interrupted.";

/**
 * Returns a command with one line for each group of words.
 * @param {string[][]} groups
 */
function commandLines(groups) {
  const lines = groups.map((words, place) => (place ? "  " : "") + words.map(shellWord).join(" "));
  return lines.map((line, place) => (place < lines.length - 1 ? `${line} \\` : line));
}

/**
 * Returns a block for each node.
 * @param {Plan} plan
 * @param {string} id
 * @param {string} name
 * @param {(node: Member) => string[]} lines
 */
function forEachNode(plan, id, name, lines) {
  return plan.nodes.map((node) => ({
    id: `${id}-${node.slot}`,
    name: plan.isCluster ? `${name} of node ${node.slot} on ${node.host}` : name,
    lines: lines(node),
  }));
}

/**
 * @param {Plan} plan
 * @param {Member} node
 */
function environmentOf(plan, node) {
  return environmentFile(variablesOf(plan.settingsOf(node)));
}

/**
 * Returns the step that replaces the first start, if its pause is long. No saved file may keep a grace of 0.
 * @param {Plan} plan
 * @param {string} how
 * @param {Block[]} blocks
 * @returns {Step[]}
 */
function firstStartSteps(plan, how, blocks) {
  const text =
    `The next step starts a ${plan.isCluster ? "cluster" : "server"} that grants nothing for ${plan.grace}${plan.isMemory ? "" : " if it has no data"}.` +
    " Skipping that pause is safe only if no client can still hold a ticket: these clients have never had a server," +
    ` or their last one stopped more than ${plan.grace} ago. In that case, run this once instead of the next step. ${how}` +
    (plan.isMemory ? "" : " If the pause has already begun, a restart does not end it: see “Shorten a pause” in docs/operate/disasters.md.");
  return plan.hasLongPause ? [{ title: "Only for a new service: skip the first pause", text, blocks }] : [];
}

/**
 * @param {Plan} plan
 * @returns {Step[]}
 */
function commandSteps(plan) {
  const program = installed(plan, plan.program);
  /** @param {Member} node */
  const before = (node) => (plan.isMemory ? [] : [`mkdir -p -m 700 ${shellWord(plan.isNested ? plan.data : plan.dataOf(node))}`]);
  /** @type {(node: Member, changes?: Settings) => string[]} */
  const command = (node, changes) => {
    const flags = Object.entries({ ...plan.settingsOf(node), ...changes }).map(([name, value]) => [`--${name}`, value]);
    return [...before(node), ...commandLines([[program], ...flags])];
  };
  const commands = forEachNode(plan, "command", "Start command", command);
  const first = forEachNode(plan, "first", "First start", (node) => command(node, { "restart-grace": "0" }));
  const files = plan.nodes.flatMap((node) => {
    const name = plan.isCluster ? `node${node.slot}.env` : "ticketing.env";
    const start = [...before(node), `(set -a; . ./${name}; exec ${program})`];
    return [
      { id: `environment-${node.slot}`, name, lines: environmentOf(plan, node) },
      { id: `start-${node.slot}`, name: `Start from ${name}`, lines: start },
    ];
  });
  const text = `Run ${plan.isCluster ? "each command" : "this"} in its own terminal, and leave it running.`;
  return [
    ...firstStartSteps(plan, `${text} Use the next step for every later start.`, first),
    { title: plan.isCluster ? "Start the nodes" : "Start the server", text, blocks: commands },
    { title: "Or start from an environment file", blocks: files, isFolded: true },
  ];
}

/**
 * @param {Plan} plan
 * @returns {Step[]}
 */
function systemdSteps(plan) {
  const isElsewhere = !plan.isMemory && !`${plan.data}/`.startsWith(`${SERVER.stateDirectory}/`);
  const memory = plan.memory ? [`MemoryMax=${sizeText(plan.memory, "M")}`] : [];
  const writable = isElsewhere ? [`ReadWritePaths=${unitPath(plan.data)}`] : [];
  const wholeUnit = SERVER.unit.flatMap((line) => [
    line,
    ...(line.startsWith("LimitNOFILE=") ? memory : []),
    ...(line.startsWith("StateDirectoryMode=") ? writable : []),
  ]);
  const unit = plan.isPackaged
    ? { id: "unit", name: "local.conf", lines: ["[Service]", ...memory, ...writable] }
    : { id: "unit", name: "ticketing.service", lines: wholeUnit };
  const [folder, data] = [plan.folder, plan.data].map(shellWord);
  const hasOwnData = !plan.isMemory && plan.data !== SERVER.stateDirectory;
  const installSettings = "install -D -m 644 ticketing.env /etc/ticketing/environment";
  const prepare = [
    ...(plan.isPackaged ? [] : ["id ticketing || useradd --system --user-group ticketing"]),
    `install -D -m 640 -g ticketing -t ${folder} ${madeFiles(plan)}`,
    ...(hasOwnData ? [`test -d ${data} || install -d -m 700 -o ticketing ${data}`] : []),
    installSettings,
    plan.isPackaged ? "install -D -m 644 -t /etc/systemd/system/ticketing.service.d local.conf" : "install -m 644 ticketing.service /etc/systemd/system/",
    "systemctl daemon-reload",
    "systemctl enable ticketing",
  ];
  // Unlike start, restart also applies new settings to a service that is already running.
  const start = "systemctl restart ticketing";
  const first = [...prepare, "echo TICKETING_RESTART_GRACE=0 >> /etc/ticketing/environment", start, installSettings];
  const text =
    `Run this as root${plan.isCluster ? " on each machine" : ""}.` +
    (hasOwnData ? " If the data directory exists, it must belong to the user ticketing." : "");
  const files = forEachNode(plan, "environment", "ticketing.env", (node) => environmentOf(plan, node));
  return [
    { title: "Save the files", blocks: [...files, unit] },
    ...firstStartSteps(plan, `${text} ${LAST_COMMAND}`, [{ id: "first", name: "First start as root", lines: first }]),
    { title: "Start the service", text, blocks: [{ id: "start", name: "Commands as root", lines: [...prepare, start] }] },
  ];
}

/**
 * @param {Plan} plan
 * @param {Member} node
 */
function projectOf(plan, node) {
  return plan.isCluster && !plan.isLocal ? `ticketing-node${node.slot}` : "ticketing";
}

/**
 * @param {Plan} plan
 * @param {Member} node
 */
function serviceOf(plan, node) {
  return plan.isCluster ? `node${node.slot}` : "ticketing";
}

/**
 * Returns the start of an admin command that runs in a new container of the server's image.
 * @param {Plan} plan
 * @param {string[][]} options
 */
function adminContainer(plan, options) {
  const image = `${plan.image}:${SERVER.version}`;
  return [
    ["docker", "run", "--rm", ...(plan.isImageLocal ? ["--pull", "never"] : []), ...options[0]],
    ...options.slice(1),
    plan.isDaemon ? [image, "admin"] : ["--entrypoint", "ticketing-admin", image],
  ];
}

/**
 * @param {Plan} plan
 * @param {Member[]} nodes The nodes that this file starts.
 */
function composeFile(plan, nodes) {
  /** @param {Member} node */
  const volumeOf = (node) => (plan.isGrown && node.slot === 0 ? { external: true, name: DURABLE_VOLUME } : {});
  /** @param {Member} node */
  const nameOf = (node) => serviceOf(plan, node);
  const published = PORT_NAMES.filter((name) => plan.asksFor(name) && !(name === "peer" && plan.isLocal));
  /** @param {Member} node */
  const service = (node) => ({
    image: `${plan.image}:${SERVER.version}`,
    ...(plan.isImageLocal && { pull_policy: "never" }),
    environment: variablesOf(plan.settingsOf(node)),
    ...(plan.memory > 0 && { mem_limit: sizeText(plan.memory, "MiB") }),
    ports: published.map((name) => {
      const port = node.ports[name];
      return `${plan.isLocal ? address(node.machine, port) : port}:${USUAL_PORTS[name]}`;
    }),
    volumes: [
      { type: "bind", source: plan.folder, target: "/etc/ticketing", read_only: true },
      ...(plan.isMemory ? [] : [`${nameOf(node)}:${SERVER.stateDirectory}`]),
    ],
    ...SERVER.service,
  });
  const why = "# The ports are published only on loopback addresses, so the plain text that this file allows stays on this machine.";
  const lines = composeLines({
    name: projectOf(plan, nodes[0]),
    services: Object.fromEntries(nodes.map((node) => [nameOf(node), service(node)])),
    ...(!plan.isMemory && { volumes: Object.fromEntries(nodes.map((node) => [nameOf(node), volumeOf(node)])) }),
  });
  return plan.isPublishedLocally ? [why, ...lines] : lines;
}

/**
 * @param {Plan} plan
 * @returns {Step}
 */
function imageStep(plan) {
  const image = `${plan.image}:${SERVER.version}`;
  /** @type {(recipe: {dockerfile: string, context: string}, tag: string) => string} */
  const build = ({ dockerfile, context }, tag) => `docker build -f ${CLONE}/${dockerfile} -t ${tag} ${CLONE}/${context}`;
  const lines = [build(SERVER.images[plan.program], image)];
  let text = "Each machine needs the image, and this command needs the clone.";
  if (plan.platform === "helm" && plan.isImageLocal) {
    text = "To push the image to your registry, enter a name that starts with the registry under Image. Otherwise, load the image onto every machine yourself.";
  } else if (plan.platform === "helm") {
    text = "The image's name must start with your registry.";
    lines.push(`docker push ${image}`);
  }
  return { title: "Build the image", text, blocks: [{ id: "image", name: "Build command", lines }] };
}

/**
 * Returns the command that starts the containers, unless a new cluster would ignore the tickets of a durable server.
 * @param {Plan} plan
 * @param {string[]} up
 */
function composeUp(plan, up) {
  if (!plan.isCluster || plan.isGrown) return up;
  const advice = `The volume ${DURABLE_VOLUME} has the tickets of a durable server. Say so on the Deploy page, or remove the volume.`;
  return [
    "volumes=$(docker volume ls --quiet)",
    `if echo "$volumes" | grep -qx ${DURABLE_VOLUME} && ! echo "$volumes" | grep -q '^ticketing.*_node[0-9]$'; then`,
    `  echo ${shellWord(advice)}; false`,
    "else",
    ...up.map((line) => `  ${line}`),
    "fi",
  ];
}

/**
 * @param {Plan} plan
 * @returns {Step[]}
 */
function composeSteps(plan) {
  const blocks = plan.isLocal
    ? [{ id: "compose-0", name: "compose.yaml", lines: composeFile(plan, plan.nodes) }]
    : forEachNode(plan, "compose", "compose.yaml", (node) => composeFile(plan, [node]));
  const install = `sudo install -D -m 400 -o ${SERVER.imageUser} -t ${shellWord(plan.folder)} ${madeFiles(plan)}`;
  const up = "docker compose up --detach --wait";
  const lines = [install, ...composeUp(plan, [up])];
  const withoutPause = [`sed 's/RESTART_GRACE: .*/RESTART_GRACE: "0"/' compose.yaml |`, "  docker compose --file - up --detach --wait"];
  const first = { id: "first", name: "First start", lines: [install, ...composeUp(plan, [...withoutPause, up])] };
  const text = blocks.length > 1 ? "Run this on all machines at once, because no node is ready before all have started." : "";
  const unskippable =
    `The server grants nothing for ${plan.grace} after every start. Skipping even the first pause is unsafe,` +
    " because Docker would restart the container without it. Choose “Durable server” to avoid the pauses.";
  return [
    { title: "Save the file", blocks },
    ...(plan.isMemory ? [] : firstStartSteps(plan, `${text} ${LAST_COMMAND}`.trim(), [first])),
    { title: "Start the containers", text: plan.isMemory && plan.hasLongPause ? unskippable : text, blocks: [{ id: "start", name: "Start commands", lines }] },
    ...(plan.isMemory ? [] : [composeAdminStep(plan)]),
  ];
}

/**
 * @param {Plan} plan
 * @returns {Step}
 */
function composeAdminStep(plan) {
  const [node] = plan.nodes;
  const name = `${projectOf(plan, node)}-${serviceOf(plan, node)}-1`;
  const volumes = [["--volumes-from", name], ["--volume", `${BACKUPS}:${BACKUPS}`]];
  const snapshot = commandLines([
    // One of the server's volumes has the admin socket.
    ...adminContainer(plan, volumes),
    ["snapshot", "--secret-file", `/etc/ticketing/${plan.secrets["admin-secret-file"]}`],
  ]);
  const backup = [`sudo install -d -m 700 -o ${SERVER.imageUser} ${BACKUPS}`, `${snapshot.join("\n")} ${BACKUPS}/$(date +%F-%H%M%S).snap`];
  const run = commandLines(adminContainer(plan, volumes)).map((line) => `  ${line}`);
  return {
    title: "Later: back up, restore or recover",
    text:
      `Admin commands run in a container of their own, with the volumes of ${plan.isCluster ? "a node, here node 0" : "the server"}.` +
      ` To restore or recover, stop ${plan.isCluster ? "all nodes" : "the server"} with “docker compose stop”, and define the function below.` +
      ` Then follow docs/operate/disasters.md, with “admin” in place of “ticketingd admin”, and ${SERVER.imageData} as the data directory.`,
    blocks: [
      ...(plan.hasAdmin ? [{ id: "backup", name: "Backup of the running server", lines: backup }] : []),
      { id: "admin", name: "Shell function for admin commands", lines: ["admin() {", `${run.join("\n")} "$@"`, "}"] },
    ],
    isFolded: true,
  };
}

/**
 * Returns the disk space that docs/server.md asks for, and at least the chart's default.
 * Without a limit on memory, that is the space for the default limits.
 * @param {Plan} plan
 */
function volumeGib(plan) {
  return plan.memory > 0 ? Math.max(2, Math.ceil((2 * plan.memory) / 2 ** 30)) : 5;
}

/**
 * @param {Plan} plan
 * @returns {Step[]}
 */
function helmSteps(plan) {
  const { "secret-file": _, "cluster-secret-file": nodes, ...others } = plan.secrets;
  const { "secret-file": clients, "access-file": access } = plan.files;
  const more = { ...others, ...(plan.hasClientCa && { "tls-client-ca": "clients-ca.pem" }) };
  const { "restart-grace": restartGrace, "max-memory": _memory, "allow-plaintext": _plaintext, ...chosen } = plan.chosen;
  const settings = {
    ...Object.fromEntries(Object.entries(more).map(([name, file]) => [name, `/etc/ticketing/secrets/${file}`])),
    ...(!plan.hasAdmin && { "admin-listen": "off" }),
    ...chosen,
  };
  const values = {
    nodes: plan.size,
    image: { repository: plan.image, ...(plan.isImageLocal && { pullPolicy: "Never" }) },
    secrets: { existing: "ticketing-secrets", ...(access && { access: true }) },
    tls: { ...(plan.hasTls && { existing: "ticketing-tls" }), ...(plan.allowsPlaintext && { allowPlaintext: true }) },
    ...(plan.hasHosts && { external: { serviceType: "LoadBalancer", addresses: plan.endpoints } }),
    ...(restartGrace && { restartGrace }),
    // The chart passes the limit on as --max-memory.
    ...(plan.memory > 0 && { resources: { limits: { memory: sizeText(plan.memory, "Mi") } } }),
    storage: { size: `${volumeGib(plan)}Gi` },
    settings: variablesOf(settings),
  };
  /** @type {(name: string, files: object) => string[]} */
  const createSecret = (name, files) =>
    commandLines([
      ["kubectl", "--namespace", plan.namespace, "create", "secret", "generic", name],
      ...Object.entries(files).map(([key, file]) => ["--from-file", `${key}=secrets/${file}`]),
    ]);
  const prepare = [
    `kubectl create namespace ${plan.namespace}`,
    ...createSecret("ticketing-secrets", { clients, nodes, ...(access && { access }), ...Object.fromEntries(Object.values(more).map((file) => [file, file])) }),
    ...(plan.hasTls ? createSecret("ticketing-tls", { "tls.crt": "server.pem", "tls.key": "server.key", "ca.crt": "ca.pem" }) : []),
  ];
  const release = `ticketing ./${CLONE}/deploy/helm --namespace ${plan.namespace} --values values.yaml`;
  const lines = [...prepare, `helm install ${release}`];
  const wait = "--wait --timeout 15m";
  const first = [...prepare, `helm install ${release} \\`, `  --set restartGrace=0s ${wait} &&`, `helm upgrade ${release} \\`, `  ${wait}`];
  return [
    { title: "Save the values", blocks: [{ id: "values", name: "values.yaml", lines: yamlLines(values) }] },
    ...firstStartSteps(plan, LAST_COMMAND, [{ id: "first", name: "First Helm commands", lines: first }]),
    { title: "Install the chart", text: `For backups and recovery, see ${CLONE}/docs/kubernetes.md.`, blocks: [{ id: "start", name: "Helm commands", lines }] },
  ];
}

/**
 * @param {Plan} plan
 * @returns {Step}
 */
function growStep(plan) {
  const grow = ["grow", "--slots", String(plan.size), "--data-dir"];
  const container = [...adminContainer(plan, [["--volume", `${DURABLE_VOLUME}:${SERVER.stateDirectory}`]]), [...grow, SERVER.imageData]];
  const tool = plan.isDaemon ? [installed(plan, DAEMON), "admin"] : [installed(plan, "ticketing-admin")];
  const here = commandLines([[...tool, ...grow, plan.data]]);
  /** @type {Record<string, [string, string[]]>} */
  const ways = {
    command: ["Stop the durable server, and run this in its folder.", here],
    systemd: ["Run this as root on the durable server's machine.", ["systemctl stop ticketing", ...here]],
    compose: ["Run this on the durable server's machine.", ["docker compose --project-name ticketing down", ...commandLines(container)]],
  };
  const [text, lines] = ways[plan.platform];
  return {
    title: "Turn the server into node 0",
    text: `${text} Skip this step if you have done it before.`,
    blocks: [{ id: "grow", name: "Grow commands", lines }],
  };
}

/**
 * @param {Plan} plan A plan whose answers passed all checks.
 * @returns {Step[]}
 */
function stepsOf(plan) {
  /** @type {Record<string, (plan: Plan) => Step[]>} */
  const platforms = { command: commandSteps, systemd: systemdSteps, compose: composeSteps, helm: helmSteps };
  const before = [installSteps, ...(plan.isContainer ? [imageStep] : []), secretsStep, ...(plan.isGrown ? [growStep] : [])];
  const all = [...before, platforms[plan.platform], consoleStep, clientStep, lockStep, checkStep];
  return all.flatMap((steps) => steps(plan));
}
