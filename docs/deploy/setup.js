// Writes the steps that every platform shares: the installation and the secrets before the start, and the checks after it.
"use strict";

/** The folder next to the clone in which the steps run, so that secrets and data stay out of the clone. */
const SETUP = "ticketing-setup";
/** The link to the clone in that folder. */
const CLONE = "ticketing";
/** The folder whose `bin` has the programs that Cargo builds. */
const BUILT = "programs";

/**
 * Returns the path of a program that the first step installs. With it, a command works in any new terminal.
 * @param {Plan} plan
 * @param {string} name
 */
function installed(plan, name) {
  if (plan.isPackaged && name === DAEMON) return name;
  return `${name === DAEMON ? BUILT : plan.venv}/bin/${name}`;
}

/**
 * Joins commands, so that the first one that fails ends the block with its exit code.
 * @param {string[][]} commands The lines of each command.
 */
function chained(commands) {
  return commands.flatMap((lines, place) => (place < commands.length - 1 ? [...lines.slice(0, -1), `${lines.at(-1)} &&`] : lines));
}

/**
 * Returns the commands that install ticketing, ticketing-admin and ticketing-server.
 * @param {Plan} plan
 */
function pythonCommands(plan) {
  // With Compose, admin commands run in a container.
  const extras = plan.platform === "compose" ? "" : "[fast,admin]";
  const packages = [`./${CLONE}/server${extras}`, `./${CLONE}/clients/python`].map(shellWord);
  if (plan.isPackaged) packages.shift();
  const programs = [REFERENCE, "ticketing-admin", "ticketing"].map((name) => `${plan.venv}/bin/${name}`);
  return [
    [`python3 -m venv ${plan.venv}`],
    [`${plan.venv}/bin/pip install ${packages.join(" ")}`],
    ...(plan.platform === "systemd" && !plan.isPackaged ? [[`ln -sf -t ${SERVER.programDirectory} \\`, `  ${programs.join(" ")}`]] : []),
  ];
}

/**
 * @param {Plan} plan
 * @returns {Step[]}
 */
function installSteps(plan) {
  // A folder from an earlier run has the secrets and the data, so the commands stay in it.
  const move = [
    `if ! test -d ${CLONE}/server; then`,
    `  { test -d server/engine || ! echo 'Run this in the root of the clone.'; } &&`,
    `  mkdir -p ../${SETUP} && ln -sfn "$(pwd -P)" ../${SETUP}/${CLONE} && cd -P ../${SETUP}`,
    "fi",
  ];
  const hasRust = plan.localProgram === DAEMON;
  const build = plan.isPackaged ? `${CLONE}/deploy/package/build .` : `cargo install --locked --root ${BUILT} --path ${CLONE}/server/engine/ticketingd`;
  const python = plan.isMemory ? [] : pythonCommands(plan);
  const needsRoot = plan.platform === "systemd" && !plan.isPackaged;
  const needs = [
    ...(hasRust ? ["Rust 1.100 or newer", "a C compiler"] : []),
    ...(plan.isMemory ? [] : ["Python 3.14 or newer"]),
  ];
  const machines = plan.isLocal || plan.isContainer ? "" : plan.isCluster ? " on each machine" : " on the server's machine";
  const install = {
    title: "Install",
    text:
      `You need ${new Intl.ListFormat("en").format(["Linux", "a clone of the repository", ...needs])}.` +
      (hasRust && !plan.isMemory ? " Python is for the command ticketing, which checks the result." : "") +
      ` Run this${needsRoot ? " as root" : ""} in the root of the clone${plan.isPackaged ? ", once" : machines}.` +
      ` It moves to the folder ${SETUP} next to the clone. Run all later steps there, also in new terminals.` +
      " If you already have a folder from these steps, start in that folder instead." +
      (needsRoot ? " The service can't run a Python in a home folder; docs/install.md says how to get another." : ""),
    blocks: [{ id: "install", name: "Install commands", lines: chained([move, ...(hasRust ? [[build]] : []), ...python]) }],
  };
  const installPackage = {
    title: "Install the package",
    text: `Run this as root${machines && `${machines}, with a copy of the file`}. Without dpkg, use the archive, as docs/install.md says.`,
    blocks: [{ id: "install-root", name: "Install command as root", lines: [`dpkg --install ${DAEMON}_${SERVER.version}_*.deb`] }],
  };
  return plan.isPackaged ? [install, installPackage] : [install];
}

/**
 * The folder in which the secrets are made.
 * @param {Plan} plan
 */
function workFolder(plan) {
  return plan.platform === "command" ? plan.folder.replace(/(.)\/+$/, "$1") : "secrets";
}

/**
 * The files that a server reads, as words of a command that runs after the secrets are made.
 * @param {Plan} plan
 */
function madeFiles(plan) {
  return [...new Set(Object.values(plan.files))].map((file) => `secrets/${file}`).join(" ");
}

/** @param {Plan} plan */
function certifiedHosts(plan) {
  const hosts = plan.hasHosts ? plan.nodes.map(({ host }) => host) : [];
  if (plan.platform === "helm") {
    hosts.push(`ticketing.${plan.namespace}.svc`, ...plan.podNames);
  } else if (plan.isCluster) {
    hosts.push(...plan.nodes.map((node) => plan.peerOf(node).host));
  }
  return [...new Set(hosts)];
}

/** @param {string} team */
const teamFile = (team) => `team-${team}`;

/**
 * Returns the commands that list all secrets for the servers, and give each one its key prefix.
 * @param {Plan} plan
 */
function accessLines(plan) {
  /** @param {string} name */
  const path = (name) => shellWord(`${workFolder(plan)}/${name}`);
  const { "secret-file": all, "access-file": access = "" } = plan.files;
  const named = [["default", plan.secrets["secret-file"]], ...plan.teams.map((team) => [team, teamFile(team)])];
  const rules = ["default *", ...plan.teams.map((team) => `${team} ${team}/`)];
  return [
    "(umask 077; {",
    ...named.map(([name, file]) => `  printf '${name} '; cat ${path(file)}`),
    `} > ${path(all)})`,
    `printf '%s\\n' ${rules.map(shellWord).join(" ")} > ${path(access)}`,
  ];
}

/** @param {Plan} plan */
function certificateLines(plan) {
  const folder = workFolder(plan);
  const [authority, clients] = ["ca.pem", "clients-ca.pem"].map((name) => shellWord(`${folder}/${name}`));
  const [, ...hosts] = commandLines([[], ...certifiedHosts(plan).map((host) => ["--host", host])]);
  // Clients may already trust an authority, so the command must fail rather than replace one whose key is missing.
  const renew = `$(test -e certs/ca.pem || test -e ${authority} && echo --renew)`;
  return chained([
    [`${installed(plan, plan.localProgram)} certificates certs \\`, `  ${renew} \\`, ...hosts],
    [`cp certs/ca.pem certs/server.pem certs/server.key ${shellWord(folder)}`],
    ...(plan.hasClientCa ? [[`{ test -s ${clients} || cp certs/ca.pem ${clients}; }`]] : []),
  ]);
}

/**
 * @param {Plan} plan
 * @returns {Step}
 */
function secretsStep(plan) {
  const folder = workFolder(plan);
  const lines = [`mkdir -p -m 700 ${shellWord(folder)}`];
  for (const name of [...Object.values(plan.secrets), ...plan.teams.map(teamFile)]) {
    const file = shellWord(`${folder}/${name}`);
    lines.push(`test -s ${file} || (umask 077; ${installed(plan, plan.localProgram)} secret > ${file})`);
  }
  if (plan.teams.length) lines.push(...accessLines(plan));
  const notes = [`Run this on one machine${plan.isPackaged ? " that has the package" : ""}. It keeps the secrets that already exist.`];
  if (plan.hasTls) {
    lines.push(...certificateLines(plan));
    notes.push("Run it again whenever you change a host, because the certificate names the hosts.");
    notes.push("Keep certs/ca.key in a safe place: it signs certificates, and the next run needs it.");
  }
  if (plan.hasClientCa) notes.push(`If your clients have their own authority, save it as ${folder}/clients-ca.pem.`);
  if (!plan.isLocal && plan.platform !== "helm") notes.push(`After each run, copy the folder ${folder} to each server's machine.`);
  return { title: "Make the secrets", text: notes.join(" "), blocks: [{ id: "secrets", name: "Commands", lines }] };
}

/**
 * @param {Plan} plan
 * @returns {Step}
 */
function clientStep(plan) {
  const folder = workFolder(plan);
  const variables = {
    TICKETING_URL: plan.url,
    TICKETING_SECRET_FILE: `${folder}/secret`,
    ...(plan.hasTls && { TICKETING_CA_FILE: `${folder}/ca.pem` }),
    ...(plan.hasClientCa && { TICKETING_CLIENT_CERT_FILE: "certs/client.pem", TICKETING_CLIENT_KEY_FILE: "certs/client.key" }),
  };
  const lines = Object.entries(variables).map(([name, value]) => `export ${name}=${shellWord(value)}`);
  return {
    title: "Connect your clients",
    text:
      "Set these variables in a new terminal. Every client library reads them. Give clients only the files that are named here." +
      (plan.teams.length ? ` ${folder}/secret may use all keys, so give each team its own file instead, such as ${folder}/${teamFile(plan.teams[0])}.` : ""),
    blocks: [
      { id: "url", name: "Client URL", lines: [plan.url] },
      { id: "client", name: "Client variables", lines },
    ],
  };
}

/**
 * @param {Plan} plan
 * @returns {Step}
 */
function checkStep(plan) {
  const [{ host, ports }] = plan.nodes;
  const [words, text] = plan.isMemory
    ? [["ticketingd", "health", "--http-listen", address(host, ports.http)], "This prints “ready” if the server accepts clients."]
    : [["ticketing", "check"], "This tries each address with the variables above, and names anything that is wrong."];
  const lines = commandLines([[installed(plan, words[0]), ...words.slice(1)]]);
  return { title: "Check it", text, blocks: [{ id: "check", name: "Check command", lines }] };
}

/** @param {Plan} plan */
function httpAddresses(plan) {
  return plan.nodes.map(({ host, ports }) => address(host, ports.http));
}

/**
 * Returns the commands that lead from a port on the reader's computer to a console, if the reader needs any.
 * @param {Plan} plan
 * @returns {{name: string, port: number, command: string}[]}
 */
function tunnelsOf(plan) {
  if (plan.platform === "helm") {
    const port = USUAL_PORTS.http;
    return [{ name: "Port forward", port, command: `kubectl --namespace ${plan.namespace} port-forward pod/ticketing-0 ${port}` }];
  }
  if (plan.isLocal || plan.allowsPlaintext) return [];
  return plan.nodes.map(({ slot, host, ports }) => {
    const port = USUAL_PORTS.http + 10 * slot;
    return { name: `Tunnel to ${host}`, port, command: `ssh -N -L ${port}:${address(LOOPBACK, ports.http)} ${host}` };
  });
}

/**
 * @param {Plan} plan
 * @param {string} text Why the setup has no console.
 * @returns {Step}
 */
function metricsStep(plan, text) {
  const lines = httpAddresses(plan).map((host) => `http://${host}/metrics`);
  return { title: "Open the metrics", text, blocks: [{ id: "console", name: plan.isCluster ? "Metrics URLs" : "Metrics URL", lines }] };
}

/**
 * @param {Plan} plan
 * @returns {Step}
 */
function consoleStep(plan) {
  if (plan.isMemory) return metricsStep(plan, "In memory mode, these steps leave the console off. The setting --http-token-file turns it on.");
  if (plan.platform === "compose" && !plan.allowsPlaintext) {
    return metricsStep(
      plan,
      "The console is closed, because it has no TLS, and a server in a container can't tell its own machine from others." +
        " To open it, check “Allow plain text between machines”. Clients and nodes still use TLS then.",
    );
  }
  const tunnels = tunnelsOf(plan);
  const hosts = tunnels.length ? tunnels.map(({ port }) => address(LOOPBACK, port)) : httpAddresses(plan);
  return {
    title: "Open the console",
    text:
      (plan.isCluster ? "Each node has a console, and the leader's shows who holds and waits for each key." : "The console shows who holds and waits for each key.") +
      " It asks for the token that the command below prints." +
      (tunnels.length ? " It doesn't use TLS, so reach it through a tunnel from your own computer." : "") +
      (plan.isLocal || tunnels.length ? "" : " It doesn't use TLS, so use an SSH tunnel on a network that others can read."),
    blocks: [
      ...tunnels.map(({ name, command }, place) => ({ id: `tunnel-${place}`, name: `${name}, in its own terminal`, lines: [command] })),
      { id: "console", name: hosts.length > 1 ? "Console URLs" : "Console URL", lines: hosts.map((host) => `http://${host}`) },
      { id: "token", name: "Token command", lines: commandLines([["cat", `${workFolder(plan)}/${plan.secrets["http-token-file"]}`]]) },
    ],
  };
}

/**
 * @param {Plan} plan
 * @returns {Step | []}
 */
function lockStep(plan) {
  // The Rust example asks for the usual lease, which such a server refuses.
  if (plan.isMemory && durationMs(plan.chosen["max-lease"] || plan.usualMaxLease) < durationMs(SERVER.usualLease)) return [];
  const build = [
    ["cargo", "install", "--locked", "--debug", "--root", BUILT, "--path", `${CLONE}/clients/rust`],
    ["--example", "quickstart", ...(plan.hasTls ? ["--features", "tls"] : [])],
  ];
  const lines = plan.isMemory
    ? chained([commandLines(build), [`${BUILT}/bin/quickstart`]])
    : [`${installed(plan, "ticketing")} run orders/42 -- \\`, `  sh -c 'echo "I hold $TICKETING_KEY with token $TICKETING_TOKEN"'`];
  return {
    title: "Take your first lock",
    text:
      `When ${plan.isCluster ? "all nodes have" : "the server has"} started, run this in the terminal that has the client variables.` +
      ` It ${plan.isMemory ? "builds the Rust client's example, which " : ""}` +
      "locks the key orders/42, prints its fencing token, and releases it." +
      (durationMs(plan.grace) > 0 ? ` The first grant comes ${plan.grace} after the start, when any earlier lease would have ended${plan.hasLongPause ? ", unless you have skipped that pause" : ""}.` : "") +
      (plan.hasHosts ? "" : " The nodes' names resolve only inside Kubernetes, so run this and the last step there.") +
      " If it fails, go on to the check.",
    blocks: [{ id: "lock", name: "First lock", lines }],
  };
}
