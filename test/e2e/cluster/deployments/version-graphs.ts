/** One graph in two versions. An environment variable selects the version to serve. */
import { existsSync } from "node:fs";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { Annotation, type CompiledGraph, END, type NodeContext, START, StateGraph } from "../../../../src/mod.ts";
import { type ExecutionMark, logNodeStart } from "../support/execution-log.ts";

export const versionVariable = "AGENTMATIC_CLUSTER_VERSION";

const shared = () => ({
  gate: Annotation<string>(),
  by: Annotation<string>(),
  trail: Annotation<ExecutionMark[], ExecutionMark[]>({
    reducer: (all: ExecutionMark[], more: ExecutionMark[]) => [...all, ...more],
    default: () => [],
  }),
});

/** Blocks until the file `gate` exists. */
async function hold({ gate, trail }: { readonly gate: string; readonly trail: ExecutionMark[] }, ctx: NodeContext) {
  const { end } = logNodeStart(ctx, trail);
  while (!existsSync(gate)) await sleep(10);
  return { trail: [end()] };
}

const first = () =>
  new StateGraph({ ...shared(), count: Annotation<string>() })
    .addNode("count", ({ trail }, ctx) => ({ count: "41", trail: [logNodeStart(ctx, trail).end()] }))
    .addNode("hold", hold)
    .addNode("publish", ({ count, trail }, ctx) => ({
      by: `version 1: ${count}`,
      trail: [logNodeStart(ctx, trail).end()],
    }))
    .addEdge(START, "count")
    .addEdge("count", "hold")
    .addEdge("hold", "publish")
    .addEdge("publish", END)
    .compile({ name: "story", version: "1" });

/** Version 2 replaces the string `count` with the number `visits` and renames the last node. */
const second = () =>
  new StateGraph({ ...shared(), visits: Annotation<number>() })
    .addNode("count", ({ trail }, ctx) => ({ visits: 1, trail: [logNodeStart(ctx, trail).end()] }))
    .addNode("hold", hold)
    .addNode("release", ({ visits, trail }, ctx) => ({
      by: `version 2: ${visits + 1}`,
      trail: [logNodeStart(ctx, trail).end()],
    }))
    .addEdge(START, "count")
    .addEdge("count", "hold")
    .addEdge("hold", "release")
    .addEdge("release", END)
    .compile({
      name: "story",
      version: "2",
      migrate: ({ values: { count, ...values }, next }) => ({
        values: { ...values, ...(count === undefined ? {} : { visits: Number(count) }) },
        next: next.map((node) => (node === "publish" ? "release" : node)),
      }),
    });

export const story: CompiledGraph = (process.env[versionVariable] === "2" ? second() : first()) as never;
