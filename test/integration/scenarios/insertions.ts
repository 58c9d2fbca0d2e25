/** What a scenario inserts into the work. To cover a new feature through every entry point, add an entry here. */
import { interrupt } from "@langchain/langgraph";
import { AgentmaticError, type AgentToolContext } from "../../../src/mod.ts";
import type { Wire } from "../langgraph-api/test-cluster.ts";

/** The faults that a node can cause in its own deployment. */
export interface Faults {
  /** Never settles, like a call in a dead process. */
  killWorker(): Promise<never>;
  replaceReplica(): Promise<void>;
}

/** One execution of an insertion: a tool call of the native agent, or a node of the hosted graph. */
export interface Site extends Faults {
  /** False if it runs again, after a pause, a failure or a hand-off. */
  readonly isFirst: boolean;
  /** The agent and input that execute the rest of the step. Workers serve the native one. */
  readonly nested: { readonly graph: Wire; readonly input: Wire };
}

export interface Insertion {
  readonly native: (site: Site, context: AgentToolContext) => unknown;
  /** A string says why a hosted graph cannot do this. */
  readonly hosted: ((site: Site) => unknown) | string;
  /** Whether it executes `site.nested`, so that further insertions can be inside it. */
  readonly nests?: true;
  /** Whether the native tool asks for approval. */
  readonly approval?: true;
}

const noDurableWaits = "LangGraph.js has no durable waits";
const inBothEngines = (run: (site: Site) => unknown): Insertion => ({ native: run, hosted: run });
const approval: Insertion = { approval: true, native: () => undefined, hosted: () => interrupt("Approve?") };

export const insertions = {
  sleep: { native: (_, { sleep }) => sleep(30), hosted: noDurableWaits },
  approval,
  retry: inBothEngines(({ isFirst }) => {
    // Most errors of a tool go to the model, but this one fails the run.
    if (isFirst) throw new AgentmaticError("BudgetExceeded", "The quota is used up.");
  }),
  "sub-agent": {
    nests: true,
    native: ({ nested }, { invoke }) => invoke(nested.graph, nested.input),
    hosted: ({ nested }) => nested.graph.invoke(nested.input),
  },
  "sub-agent-then-sleep": {
    nests: true,
    native: ({ nested }, { invoke, sleep }) => invoke(nested.graph, nested.input).then(() => sleep(30)),
    hosted: noDurableWaits,
  },
  "child-run": {
    nests: true,
    native: ({ nested }, { runChild }) => runChild(nested.graph, nested.input),
    hosted: noDurableWaits,
  },
  "child-run-awaited-later": {
    nests: true,
    async native({ nested }, { startChild, sleep, waitForChild }) {
      const child = await startChild(nested.graph, nested.input);
      await sleep(30);
      await waitForChild(child);
    },
    hosted: noDurableWaits,
  },
  "worker-kill": inBothEngines(({ isFirst, killWorker }) => isFirst && killWorker()),
  "replica-change": inBothEngines(({ isFirst, replaceReplica }) => isFirst && replaceReplica()),
} satisfies Record<string, Insertion>;

/** Places where the work stays until it is cancelled. */
export const cancelPoints = {
  "cancel-running": inBothEngines(() => new Promise(() => undefined)),
  "cancel-asleep": { native: (_, { sleep }) => sleep(3_600_000), hosted: noDurableWaits },
  "cancel-at-approval": approval,
} satisfies Record<string, Insertion>;

export type InsertionName = keyof typeof insertions | keyof typeof cancelPoints;
export const allInsertions: Readonly<Record<InsertionName, Insertion>> = { ...insertions, ...cancelPoints };
