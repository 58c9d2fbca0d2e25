/** Runs the checks of body.test.ts in an app, after a graph and a workflow without a store, which must patch nothing. */
import nodeCrypto from "node:crypto";
import { Socket } from "node:net";
import process from "node:process";
import { format, inspect } from "node:util";
import { createApp } from "../../../../adapters/app/mod.ts";
import { Annotation, START, StateGraph, workflow } from "../../../../src/mod.ts";
import { runBodyChecks } from "./body-checks.ts";
import * as workflows from "./body-graphs.ts";

const listGlobals = () => [
  Object.getOwnPropertyDescriptor(globalThis, "Date")?.value,
  ...[Math.random, crypto.randomUUID, nodeCrypto.randomUUID, fetch, Socket.prototype.write],
];
const before = listGlobals();
const graph = new StateGraph({ n: Annotation<number>() })
  .addNode("count", async (_, ctx) => ({ n: await ctx.task("one", () => 1) }))
  .addEdge(START, "count")
  .compile({ name: "graph" });
const app = createApp({ graphs: { graph, ...workflows }, store: "memory:", logger: { log() {} } });
await app.start();
await app.graphs.graph.invoke({}, { threadId: "graph" });
await workflow("unstored", () => 1).invoke({});
const isUntouched = listGlobals().every((each, index) => each === before[index]);

const outcomes = await runBodyChecks(
  (name, input, threadId) => app.graphs[name].invoke(input as never, { threadId }),
  JSON.parse(process.argv[2]!),
);
const date = new Date(0);
const isShownAsBefore = [inspect(date), format("%s", date)].every((text) => text === date.toISOString());
const isDateIntact = Date === before[0] && date.constructor === Date && isShownAsBefore;
console.log(JSON.stringify({ isUntouched, isDateIntact, outcomes }));
console.log(date);
await app.close();
