/** An app whose workflows are large or live long. */
import type { Saver } from "../../../src/mod.ts";
import type { Backend, Binding } from "./backend.ts";
import { importBuilt } from "./built-package.ts";

const { raceWaits, workflow } = await importBuilt("");

const result = "x".repeat(200);

export async function workflowsBackend({ checkpointer }: Binding): Promise<Backend> {
  const graphs = {
    sequence: workflow("sequence", async (size: number, ctx) => {
      for (let item = 0; item < size; item++) await ctx.task("item", () => result);
    }),
    "fan-out": workflow("fan-out", async (size: number, ctx) => {
      await Promise.all(
        Array.from({ length: size }, (_, item) => ctx.task({ name: "item", id: `${item}` }, () => result)),
      );
    }),
    rounds: workflow("rounds", async (left: number, ctx) => {
      await ctx.task("item", () => result);
      // Each round must pause, and `ctx.sleep` would spend so short a time in memory.
      await raceWaits(ctx, { rest: { sleep: 1 } });
      return left > 1 ? ctx.continueAsNew(left - 1) : undefined;
    }),
  };
  const { createApp } = await importBuilt("/app");
  const app = createApp({ graphs, store: checkpointer });
  await app.start();
  return {
    async runWorkflow(name, size) {
      using reads = countReads(checkpointer);
      await (await app.graphs[name].submit(size)).result();
      return reads.bytes;
    },
  };
}

/** Counts the payload that the saver returns, which unlike network traffic can be compared between stores. */
function countReads(saver: Saver): Disposable & { bytes: number } {
  const methods = ["get", "list", "commits", "getRun", "listRuns", "getDocument", "listDocuments"] as const;
  const reads = {
    bytes: 0,
    [Symbol.dispose]() {
      for (const name of methods) Reflect.deleteProperty(saver, name);
    },
  };
  for (const name of methods) {
    const read = saver[name].bind(saver) as (...args: unknown[]) => Promise<unknown>;
    const counted = async (...args: unknown[]) => {
      const found = await read(...args);
      reads.bytes += sizeOf(found);
      return found;
    };
    Object.assign(saver, { [name]: counted });
  }
  return reads;
}

function sizeOf(value: unknown): number {
  if (value instanceof Uint8Array || typeof value === "string") return value.length;
  if (typeof value !== "object" || value === null) return 0;
  return Object.values(value).reduce((bytes: number, each) => bytes + sizeOf(each), 0);
}
