/** Starts a single-process cluster, calls its runs service as a browser would and prints the results. */
import { ClusterConfig, connectRuns, serveRuns } from "../../../adapters/cluster/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { until } from "../../support/wait.ts";

const runtime = "Bun" in globalThis ? "bun" : "Deno" in globalThis ? "deno" : "node";
const { serveWorker } = (await import(
  `../../../adapters/${runtime}/mod.ts`
)) as typeof import("../../../adapters/node/mod.ts");

const greeter = new StateGraph({ name: Annotation<string>(), text: Annotation<string>() })
  .addNode("greet", async ({ name }, ctx) => {
    ctx.stream("a word");
    if (name === "nobody") await new Promise((_, reject) => ctx.signal.addEventListener("abort", reject));
    return { text: `hello ${name}` };
  })
  .addEdge(START, "greet")
  .compile({ name: "greeter" });

const store = new MemorySaver();
const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [greeter], store });
const config = new ClusterConfig({ topology: "coordinator-worker", workers: [`127.0.0.1:${worker.address.port}`] });
const coordinator = config.coordinator(store);
const server = await serveRuns({ listen: "127.0.0.1:0", coordinator });
const origin = `http://127.0.0.1:${server.address.port}`;

const post = (runId: string, name: string, headers = {}) =>
  fetch(`${origin}/runs?events=updates,custom`, {
    method: "POST",
    headers,
    body: JSON.stringify({ graph: "greeter", runId, input: { name } }),
  });
const eventStream = await (await post("a", "you", { accept: "text/event-stream" })).text();
console.log([...eventStream.matchAll(/^event: (\w+)$/gm)].map(([, event]) => event).join());

await post("b", "nobody");
const disconnect = new AbortController();
const path = `${origin}/runs/b/events?events=checkpoints&on_disconnect=cancel`;
const followed = await fetch(path, { signal: disconnect.signal });
await followed.body!.getReader().read();
disconnect.abort();
await until(async () => (await coordinator.runs.get("b")).status === "cancelled", { what: "the run to be cancelled" });
console.log("cancelled");

const runs = connectRuns(`127.0.0.1:${server.address.port}`);
console.log(JSON.stringify((await runs.wait("a")).output));
await runs.close();
await server.close();
await config.close();
await worker.close({ drainMs: 0 });
