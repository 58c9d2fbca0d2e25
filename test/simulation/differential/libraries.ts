// Adapts both libraries to one interface.
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import * as ours from "../../../src/mod.ts";
import { decodeBody } from "../../../src/storage/checkpoint/format/checkpoint-body.ts";
import type { Commit, Saver } from "../../../src/storage/checkpoint/saver.ts";
import { requirePackages } from "../../support/tools.ts";
import type { Boundary, Library, State } from "./build-graph.ts";

/** A subgraph appends its whole log to its parent's, so an unbounded log would double in every cycle. */
const maxLogLength = 40;
const concat = (a: string[], b: string[]) => [...a, ...b].slice(-maxLogLength);
const add = (a: number, b: number) => a + b;

export const agentmatic: Library = {
  START: ours.START,
  END: ours.END,
  Send: ours.Send,
  Command: ours.Command as Library["Command"],
  Overwrite: ours.Overwrite,
  StateGraph: ours.StateGraph as Library["StateGraph"],
  state: () => stateOf(ours.Annotation),
  interrupt: (value, context) => (context as ours.NodeContext).interrupt(value),
  saver: () => recordingSaver(new ours.MemorySaver()),
  limit: (count) => count,
  isExtra: () => false,
  commits: (saver) => recorded.get(saver as Saver)?.splice(0) ?? [],
};

export async function langgraph(): Promise<Library> {
  const folder = join(requirePackages("langgraph"), "@langchain", "langgraph");
  const theirs = await import(pathToFileURL(join(folder, "dist", "index.js")).href);
  return {
    START: theirs.START,
    END: theirs.END,
    Send: theirs.Send,
    Command: theirs.Command,
    Overwrite: theirs.Overwrite,
    StateGraph: theirs.StateGraph,
    state: () => stateOf(theirs.Annotation),
    interrupt: (value) => theirs.interrupt(value),
    saver: () => new theirs.MemorySaver(),
    // LangGraph.js allows two extra supersteps when it resumes, and one after a fork.
    limit: (count, action) => (action === "input" ? count : action === "fork" ? count - 1 : count - 2),
    isExtra: (source) => source === "input",
  };
}

interface Annotate {
  Root(spec: object): unknown;
  (): unknown;
  (options: object): unknown;
}

function stateOf(annotation: unknown): unknown {
  const annotate = annotation as Annotate;
  const spec: Record<Exclude<keyof State, "nested">, unknown> = {
    log: annotate({ reducer: concat, default: () => [] }),
    sum: annotate({ reducer: add, default: () => 0 }),
    last: annotate(),
    mark: annotate(),
  };
  return annotate.Root(spec);
}

const recorded: WeakMap<Saver, Boundary[]> = new WeakMap();

/** Records commits, which the known differences use to check that their cause really occurred. */
function recordingSaver(inner: Saver): Saver {
  const boundaries: Boundary[] = [];
  const known = new Map<string, Boundary>();
  const record = ({ checkpoint }: Commit) => {
    if (!checkpoint) return;
    const { source, updates, next, sends, deferred = [], joins, taken: stepCount } = decodeBody(checkpoint);
    const boundary: Boundary = {
      path: checkpoint.ns === "" ? [] : checkpoint.ns.split("|").map((part) => Number(/^n(\d+):/.exec(part)?.[1])),
      source,
      ran: (updates ?? []).map(([node]) => node),
      scheduled: next,
      sends: sends.map(({ node }) => node),
      deferred,
      joins,
      stepCount,
      parent: checkpoint.parentId === null ? undefined : known.get(`${checkpoint.ns}@${checkpoint.parentId}`),
    };
    known.set(`${checkpoint.ns}@${checkpoint.checkpointId}`, boundary);
    boundaries.push(boundary);
  };
  const saver = new Proxy(inner, {
    get(target, key) {
      const value = Reflect.get(target, key, target) as unknown;
      if (typeof value !== "function") return value;
      return (...args: unknown[]) => {
        if (key === "commit") for (const commit of args[0] as readonly Commit[]) record(commit);
        return value.apply(target, args);
      };
    },
  });
  recorded.set(saver, boundaries);
  return saver;
}
