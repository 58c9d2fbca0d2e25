/** `npm run bench -- [--quick] [--rounds=N] [--scale=X] [--cases=REGEX] [--against TARBALL] [--counts] [WORKLOAD | WORKLOAD/SYSTEM ...]`. docs/benchmarks.md explains the figures. */

import { availableParallelism, loadavg } from "node:os";
import { join, resolve } from "node:path";
import process from "node:process";
import { parseArgs } from "node:util";
import { buildIfNeeded } from "../../scripts/build.ts";
import { root } from "../../scripts/command.ts";
import { installLocked } from "../../scripts/install/locked.ts";
import type { System } from "./harness/deployment.ts";
import { addRatios, addReleaseRatios, markdownTable, medianRow, type Row } from "./harness/report.ts";
import { unpackRelease } from "./harness/unpack-release.ts";
import { chat } from "./workloads/chat.ts";
import { features } from "./workloads/features.ts";
import { files } from "./workloads/files.ts";
import { growth } from "./workloads/growth.ts";
import { idle } from "./workloads/idle.ts";
import { alone, limits, lonePauses, loops, pauses, replicas } from "./workloads/jobs.ts";
import { lag } from "./workloads/lag.ts";
import { startup } from "./workloads/startup.ts";
import { steps } from "./workloads/steps.ts";
import { thread } from "./workloads/thread.ts";
import { workflows } from "./workloads/workflows.ts";

interface Workload {
  run(system: System, quick: boolean): AsyncIterable<Row>;
  readonly systems: Readonly<Record<string, System>>;
}

const service: System = { app: "service", workers: 2 };
const cluster: System = { app: "native", workers: 2 };
const app: System = { app: "native" };
const hosted: System = { app: "hosted", workers: 2 };
const langgraph: System = { app: "langgraph" };
const jobs: System = { app: "jobs" };
const restate: System = { app: "restate", store: "restate" };
const dbos: System = { app: "dbos" };
const floor: System = { app: "floor" };
/** The apps that do not load agentmatic. */
const baselines: readonly System["app"][] = [
  "bare",
  "langgraph",
  "createAgent",
  "streamText",
  "dev",
  "restate",
  "dbos",
  "floor",
];
const tenTasks = (system: System): System => ({ ...system, tasks: true, peer: "restate" });
const onEachRuntime = (system: System): Workload["systems"] => ({
  node: system,
  deno: { ...system, runtime: "deno" },
  bun: { ...system, runtime: "bun" },
});

const stockClients = {
  usechat: { ...cluster, provider: true, protocol: "ui", peer: "streamtext" },
  "serve-v1": { app: "serve", workers: 2, provider: true, protocol: "v1", peer: "dev-v1" },
  "serve-v2": { app: "serve", workers: 2, provider: true, protocol: "v2", peer: "dev-v2" },
  langgraph: { app: "createAgent", provider: true },
} satisfies Workload["systems"];

const workloads: Readonly<Record<string, Workload>> = {
  real: {
    run: chat,
    systems: {
      streamtext: { app: "streamText", provider: true, protocol: "ui" },
      "usechat-app": { ...app, provider: true, protocol: "ui", peer: "streamtext" },
      "turn-app": { app: "turn", provider: true, protocol: "ui", peer: "streamtext" },
      turn: { app: "turn", workers: 2, provider: true, protocol: "ui", peer: "streamtext" },
      ...stockClients,
      "dev-v1": { app: "dev", provider: true, protocol: "v1" },
      "dev-v2": { app: "dev", provider: true, protocol: "v2" },
    },
  },
  lag: { run: lag, systems: stockClients },
  thread: { run: thread, systems: stockClients },
  files: { run: files, systems: { "serve-v1": stockClients["serve-v1"], langgraph: stockClients.langgraph } },
  chat: {
    run: chat,
    systems: { ...onEachRuntime(service), app, hosted, langgraph, bare: { app: "bare" } },
  },
  growth: { run: growth, systems: { node: service, hosted, langgraph } },
  steps: {
    run: steps,
    systems: {
      app: { ...app, peer: "restate" },
      "app-tasks": tenTasks(app),
      "large-results": { ...app, tasks: true, largeResults: true },
      node: { ...cluster, peer: "restate" },
      "node-tasks": tenTasks(cluster),
      deno: tenTasks({ ...cluster, runtime: "deno" }),
      bun: tenTasks({ ...cluster, runtime: "bun" }),
      raft: tenTasks({ app: "raft", workers: 3 }),
      encrypted: tenTasks({ ...app, encrypted: true }),
      redis: tenTasks({ ...app, store: "redis" }),
      sqlite: tenTasks({ ...app, store: "sqlite" }),
      s3: tenTasks({ ...app, store: "s3" }),
      langgraph,
      restate,
      dbos,
      floor,
    },
  },
  workflows: {
    run: workflows,
    systems: { postgres: { app: "workflows" }, sqlite: { app: "workflows", store: "sqlite" } },
  },
  pauses: { run: pauses, systems: { app: { ...jobs, peer: "restate" }, restate, floor } },
  loops: { run: loops, systems: { app: jobs, restate } },
  limits: { run: limits, systems: { app: jobs } },
  alone: { run: alone, systems: { app: { ...jobs, peer: "dbos" }, dbos, floor } },
  "lone-pauses": { run: lonePauses, systems: { app: { ...jobs, peer: "dbos" }, dbos } },
  features: {
    run: features,
    systems: {
      handle: { app: "features", isNew: true },
      http: { app: "features-http", isNew: true },
      workers: { app: "features", workers: 2, isNew: true },
    },
  },
  replicas: {
    run: replicas,
    systems: { postgres: { app: "replicas" }, redis: { app: "replicas", store: "redis" }, dbos },
  },
  startup: { run: startup, systems: { node: app } },
  idle: {
    run: idle,
    systems: { postgres: service, redis: { ...service, store: "redis" }, s3: { ...service, store: "s3" } },
  },
};

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    quick: { type: "boolean", default: false },
    rounds: { type: "string", default: "1" },
    scale: { type: "string", default: "1" },
    cases: { type: "string", default: "" },
    against: { type: "string" },
    counts: { type: "boolean", default: false },
  },
});
const rounds = Number(values.rounds);
if (!Number.isInteger(rounds) || rounds < 1) throw new Error("--rounds must be a positive integer, such as 3.");
const scale = Number(values.scale);
if (!(scale > 0)) throw new Error("--scale must be a positive number, such as 0.5.");
const cases = new RegExp(values.cases);
const selected = positionals.length > 0 ? positionals : Object.keys(workloads);
const known = Object.entries(workloads).flatMap(([name, { systems }]) => [
  name,
  ...Object.keys(systems).map((system) => `${name}/${system}`),
]);
const unknown = selected.find((name) => !known.includes(name));
if (unknown) throw new Error(`Unknown benchmark "${unknown}". Choose from: ${known.join(", ")}.`);
if (process.platform !== "linux") throw new Error("This benchmark reads CPU time from /proc, so it needs Linux.");

// npm starts a script in the package's folder, and `INIT_CWD` is where the user typed the command.
const release =
  values.against === undefined ? undefined : unpackRelease(resolve(process.env.INIT_CWD ?? "", values.against));
const releaseSuffix = ` ${release?.version}`;
const build = await buildIfNeeded();
if (!build.ok) throw new Error(build.output);
for (const baseline of ["langgraph", "langgraph-server", "langchain", "dbos", "restate"])
  installLocked(join(root, "tools", baseline), `the ${baseline} baseline`);
console.log(`Node ${process.versions.node}, ${availableParallelism()} cores, load average ${loadavg()[0]!.toFixed(1)}`);

for (const [name, { run, systems }] of Object.entries(workloads)) {
  const variants = Object.entries(systems)
    .filter(([label]) => selected.includes(name) || selected.includes(`${name}/${label}`))
    .flatMap(([label, system]) => listVariants(label, system));
  const samples: { key: string; row: Row }[] = [];
  // The systems alternate, so that a disturbance does not hit every sample of one system.
  for (const [label, system] of Array.from({ length: rounds }, () => variants).flat()) {
    console.error(`Running ${name}/${label}, after ${Math.round(process.uptime())} s`);
    try {
      let index = 0;
      for await (const row of run(system, values.quick))
        samples.push({ key: `${label} ${index++}`, row: { system: label, peer: system.peer ?? "", ...row } });
    } catch (error) {
      console.error(`${name}/${label} failed:`, error);
      process.exitCode = 1;
    }
  }
  const rows = [...Map.groupBy(samples, ({ key }) => key).values()].map((group) =>
    medianRow(group.map(({ row }) => row)),
  );
  if (rows.length > 0)
    console.log(`\n## ${name}\n\n${markdownTable(addReleaseRatios(addRatios(rows), releaseSuffix))}`);
}

/** Returns the system as the flags modify it, followed by the same system on the other release. */
function listVariants(label: string, given: System): [string, System][] {
  const system = { ...given, counts: values.counts, scale, cases };
  // Only Node has the counters.
  if (system.counts && system.runtime) return [];
  if (!release || system.isNew || baselines.includes(system.app)) return [[label, system]];
  return [
    [label, system],
    [`${label}${releaseSuffix}`, { ...system, release: release.folder }],
  ];
}
