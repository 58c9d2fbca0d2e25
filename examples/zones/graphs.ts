/** The graph that both zones serve. It writes a letter to a customer in four steps. */
import { setTimeout as sleep } from "node:timers/promises";
import { Annotation, START, StateGraph } from "agentmatic";

const write = (part: string) => async (state: { readonly customer: string }, ctx: { readonly signal: AbortSignal }) => {
  await sleep(250, undefined, { signal: ctx.signal });
  return { letter: [`${part} ${state.customer}`] };
};

export const letter = new StateGraph({
  customer: Annotation<string>(),
  letter: Annotation<string[]>({ reducer: (before, more) => [...before, ...more], default: () => [] }),
})
  .addNode("greet", write("Dear"))
  .addNode("thank", write("Thank you,"))
  .addNode("wish", write("All the best,"))
  .addNode("sign", write("Yours,"))
  .addEdge(START, "greet")
  .addEdge("greet", "thank")
  .addEdge("thank", "wish")
  .addEdge("wish", "sign")
  .compile({ name: "letter" });
