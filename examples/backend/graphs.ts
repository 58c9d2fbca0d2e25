/** The graph that the backend lists in its app, and that the workers load. */
import { Annotation, END, START, StateGraph } from "agentmatic";

const runtime = "Deno" in globalThis ? "Deno" : "Bun" in globalThis ? "Bun" : "Node";

/** Looks up an order and refunds it. Amounts of 50 or more need human approval. */
export const refunds = new StateGraph({
  order: Annotation<string>(),
  amount: Annotation<number>(),
  approved: Annotation<boolean>(),
  trail: Annotation<string[]>({ reducer: (before, more) => [...before, ...more], default: () => [] }),
})
  .addNode("look-up", ({ order }) => ({ amount: order.length * 10, trail: [`looked up on ${runtime}`] }))
  .addNode("ask", ({ amount }, ctx) => ({ approved: amount < 50 || ctx.interrupt({ approve: amount }) === true }))
  .addNode("pay", ({ approved }) => ({ trail: [`${approved ? "paid" : "refused"} on ${runtime}`] }))
  .addEdge(START, "look-up")
  .addEdge("look-up", "ask")
  .addEdge("ask", "pay")
  .addEdge("pay", END)
  .compile({ name: "refunds" });
