/** Lists the subcommands in the order of `agentmatic --help`, which prints them without loading their modules. */
import type { Command } from "commander";
import type { WorkerCommand } from "../server/worker-process.ts";
import type { WorkerModules } from "./packaging/build-executable.ts";

export interface WorkerLocation {
  readonly worker: WorkerCommand;
  readonly modules: WorkerModules;
}

interface Subcommand {
  /** The name and the arguments. */
  readonly usage: string;
  readonly description: string;
  /** Loads the subcommand's module, and adds its options, action and own subcommands. */
  readonly define: (command: Command, location: WorkerLocation) => Promise<void>;
}

export const subcommands: readonly Subcommand[] = [
  {
    usage: "init [dir]",
    description: "create a project with an agent, a chat page, a test and a Compose file",
    define: async (command) => (await import("./init.ts")).defineInit(command),
  },
  {
    usage: "dev [module]",
    description: "run a local cluster for a module or langgraph.json and reload it on changes",
    define: async (command, { worker }) => (await import("./dev.ts")).defineDev(command, worker),
  },
  {
    usage: "serve [module]",
    description: "serve a module or langgraph.json in production, with local workers or in front of a cluster",
    define: async (command, { worker }) => (await import("./serve.ts")).defineServe(command, worker),
  },
  {
    usage: "check [module]",
    description: "show what deploying this code would do to the waiting runs (default module: agentmatic.config.ts)",
    define: async (command) => (await import("./check.ts")).defineCheck(command),
  },
  {
    usage: "build [module]",
    description: "package a worker with a module or langgraph.json; prints a Containerfile by default",
    define: async (command, { modules }) =>
      (await import("./packaging/build-command.ts")).defineBuild(command, modules),
  },
  {
    usage: "runs",
    description: "submit, inspect and control runs",
    define: async (command) => (await import("./cluster/runs.ts")).defineRuns(command),
  },
  {
    usage: "threads",
    description: "find, inspect and manage threads",
    define: async (command) => (await import("./cluster/threads.ts")).defineThreads(command),
  },
  {
    usage: "schedules",
    description: "manage scheduled runs",
    define: async (command) => (await import("./cluster/schedules.ts")).defineSchedules(command),
  },
  {
    usage: "workers",
    description: "list the cluster's workers",
    define: async (command) => (await import("./cluster/workers.ts")).defineWorkers(command),
  },
  {
    usage: "top",
    description: "show a live view of workers and runs (Ctrl-C to quit)",
    define: async (command) => (await import("./cluster/workers.ts")).defineTop(command),
  },
  {
    usage: "peers",
    description: "manage the members of a Raft cluster",
    define: async (command) => (await import("./cluster/peers.ts")).definePeers(command),
  },
  {
    usage: "graphs",
    description: "list, draw, register and retire graphs",
    define: async (command) => (await import("./graphs.ts")).defineGraphs(command),
  },
  {
    usage: "residency",
    description: "manage a store's region and residency audit records",
    define: async (command) => (await import("./residency.ts")).defineResidency(command),
  },
  {
    usage: "audit",
    description: "verify all runs that have a residency rule; exits with 1 if there are problems",
    define: async (command) => (await import("./residency.ts")).defineAudit(command),
  },
  {
    usage: "keys",
    description: "retire a store's old encryption keys",
    define: async (command) => (await import("./keys.ts")).defineKeys(command),
  },
  {
    usage: "store",
    description: "copy a store to another one, to move or encrypt it",
    define: async (command) => (await import("./store.ts")).defineStore(command),
  },
  {
    usage: "token",
    description: "print a bearer token that the store's workers and peers accept for an hour",
    define: async (command) => (await import("./token.ts")).defineToken(command),
  },
  {
    usage: "erase",
    description: "delete all threads, runs, memories and other records of a tenant or person",
    define: async (command) => (await import("./personal-data.ts")).defineErase(command),
  },
  {
    usage: "export",
    description: "print all data of a tenant or person as a readable JSON array, or as JSON lines with --json",
    define: async (command) => (await import("./personal-data.ts")).defineExport(command),
  },
  {
    usage: "import",
    description: "import threads and their history from a LangGraph.js database",
    define: async (command) => (await import("./import.ts")).defineImport(command),
  },
  {
    usage: "doctor [metrics]",
    description: "check a setup end to end, or sample a worker's metrics and report whether a cluster would help",
    define: async (command) => (await import("./doctor/doctor.ts")).defineDoctor(command),
  },
];
