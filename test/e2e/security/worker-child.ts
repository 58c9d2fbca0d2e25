/** A worker process for Node, Deno or Bun that takes its options as JSON: `worker-child.ts {"limits":{…}}`. */
import process from "node:process";
import { createRuntime } from "../../../adapters/host/create-runtime.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import type { ServeWorkerOptions } from "../../../adapters/host/options/worker-options.ts";
import { serveWorker } from "../../../adapters/worker/serve-worker.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../src/mod.ts";

const state = { text: Annotation<string>(), repeat: Annotation<number>() };
const echo = new StateGraph(state)
  .addNode("echo", ({ text, repeat = 1 }) => ({ text: text.repeat(repeat) }))
  .addEdge(START, "echo")
  .compile({ name: "echo" });

/** Runs of the `wait` graph block until the `release` graph runs. */
let release = () => {};
const released = new Promise<void>((resolve) => {
  release = resolve;
});
const waiting = new StateGraph(state)
  .addNode("wait", () => released.then(() => ({ text: "released" })))
  .addEdge(START, "wait")
  .compile({ name: "wait" });
const releasing = new StateGraph(state)
  .addNode("release", () => {
    release();
    return {};
  })
  .addEdge(START, "release")
  .compile({ name: "release" });

const overrides = JSON.parse(process.argv[2] ?? "{}") as Partial<ServeWorkerOptions>;
const name = "Deno" in globalThis ? "deno" : "Bun" in globalThis ? "bun" : "node";
const server = await serveWorker(createRuntime(name, ""), {
  listen: "127.0.0.1:0",
  metrics: "127.0.0.1:0",
  graphs: [echo, waiting, releasing],
  store: new MemorySaver(),
  ...overrides,
});
process.on("SIGINT", () => process.exit(0));
console.log(`listening on ${formatAddress(server.address)} ${formatAddress(server.metricsAddress!)}`);
