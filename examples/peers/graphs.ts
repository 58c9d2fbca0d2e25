/** The graph that the peers serve: a loop whose steps record which process executed them. */
import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Annotation, END, START, StateGraph } from "agentmatic";

export const maxSteps = 6;

/** One executed step, logged independently of the engine and store. */
export interface StepRecord {
  readonly run: string;
  readonly step: number;
  readonly pid: number;
}

export const walk = new StateGraph({
  step: Annotation<number>(),
  trail: Annotation<number[]>({ reducer: (before, more) => [...before, ...more], default: () => [] }),
})
  .addNode("go", async ({ step = 0 }, ctx) => {
    await sleep(300, undefined, { signal: ctx.signal });
    const record: StepRecord = { run: ctx.threadId, step: step + 1, pid: process.pid };
    appendFileSync(process.env.JOURNAL!, `${JSON.stringify(record)}\n`);
    return { step: step + 1, trail: [process.pid] };
  })
  .addEdge(START, "go")
  .addConditionalEdges("go", ({ step }) => (step < maxSteps ? "go" : END))
  .compile({ name: "walk" });
