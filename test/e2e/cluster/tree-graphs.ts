/** A tree of child runs with three levels. Release 2 adds a node to the leaves, which changes their version. */
import { appendFileSync, statSync } from "node:fs";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { Annotation, entrypoint, type NodeContext, START, StateGraph, workflow } from "../../../src/mod.ts";
import { type ExecutionMark, logNodeStart } from "./support/execution-log.ts";

export const releaseVariable = "AGENTMATIC_CLUSTER_RELEASE";
export const branchCount = 10;

/** Two files. Each leaf adds a byte to `used` once that is shorter than `allowed`, so no tree can outrun its faults. */
export type Quota = { readonly allowed: string; readonly used: string };

const leafBuilder = new StateGraph({
  index: Annotation<number>(),
  runId: Annotation<string>(),
  trail: Annotation<ExecutionMark[], ExecutionMark[]>({ reducer: (all, more) => [...all, ...more], default: () => [] }),
})
  .addNode("begin", ({ trail }, ctx) => ({ runId: ctx.runId, trail: [logNodeStart(ctx, trail).end()] }))
  .addNode("work", async ({ trail }, ctx) => {
    const { end } = logNodeStart(ctx, trail);
    await useQuota(ctx);
    return { trail: [end()] };
  })
  .addEdge(START, "begin")
  .addEdge("begin", "work");
if (process.env[releaseVariable] === "2") leafBuilder.addNode("audit", () => ({})).addEdge("work", "audit");
export const leaf = leafBuilder.compile({ name: "leaf" });

export const branch = workflow("branch", async ({ first, count }: { first: number; count: number }, ctx) => {
  const leaves = await Promise.all(Array.from({ length: count }, (_, at) => ctx.runChild(leaf, { index: first + at })));
  return leaves.map(({ index, runId }) => ({ index, runId }));
});

export const tree = entrypoint("tree", async ({ leafCount }: { leafCount: number }, ctx) => {
  const count = leafCount / branchCount;
  const branches = Array.from({ length: branchCount }, (_, at) => ctx.runChild(branch, { first: at * count, count }));
  return (await Promise.all(branches)).flat();
});

async function useQuota({ context, signal }: NodeContext): Promise<void> {
  const { allowed, used } = context as Quota;
  while (statSync(used).size >= statSync(allowed).size) await sleep(50, undefined, { signal });
  appendFileSync(used, ".");
}
