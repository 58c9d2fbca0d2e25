import { Annotation, START, StateGraph } from "agentmatic";
import { createApp } from "agentmatic/app";

const runtime = "Deno" in globalThis ? "Deno" : "Bun" in globalThis ? "Bun" : "Node";

const order = new StateGraph({ item: Annotation<string>(), note: Annotation<string>() })
  .addNode("reserve", ({ item }) => ({ note: `Reserved ${item} on ${runtime}` }))
  .addNode("ship", async ({ item }, ctx) => {
    const address = await ctx.waitForSignal<string>("address");
    return { note: `Shipped ${item} to ${address} on ${runtime}` };
  })
  .addEdge(START, "reserve")
  .addEdge("reserve", "ship")
  .compile({ name: "order" });

export const app = createApp({ graphs: { order } });
