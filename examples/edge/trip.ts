/** A small agent that plans a trip, streams its progress and asks for approval before booking. */
import { Annotation, type NodeContext, START, StateGraph } from "agentmatic";

interface Trip {
  readonly place: string;
}

/** Creates a node that streams text word by word, like a model call. */
const streamingNode =
  (text: (place: string) => string) =>
  async ({ place }: Trip, ctx: NodeContext) => {
    for (const word of text(place).split(/(?<= )/)) {
      ctx.stream(word);
      await new Promise((resolve) => setTimeout(resolve, 80));
    }
    return { notes: [text(place)] };
  };

export const trip = new StateGraph({
  place: Annotation<string>(),
  notes: Annotation<string[]>({ reducer: (before, more) => [...before, ...more], default: () => [] }),
  booked: Annotation<boolean>(),
})
  .addNode(
    "weather",
    streamingNode((place) => `It will be mild in ${place}, with some rain on Sunday.`),
  )
  .addNode(
    "route",
    streamingNode((place) => `The night train to ${place} leaves at 20:12 and needs no change.`),
  )
  .addNode("book", ({ place }, ctx) => ({
    booked: ctx.interrupt(`Book a sleeper to ${place} for 129 €?`) === "yes",
  }))
  .addEdge(START, "weather")
  .addEdge("weather", "route")
  .addEdge("route", "book")
  .compile({ name: "trip" });
