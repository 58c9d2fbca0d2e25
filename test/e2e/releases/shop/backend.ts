/** With the argument `begin`, leaves a run in each kind of wait and keeps serving. Otherwise it finishes them, and prints their results. */
import { setTimeout as sleep } from "node:timers/promises";
import { app, type Wait, waitForFile } from "./agentmatic.config.ts";

const { order } = app.graphs;
await app.start();
await (process.argv[2] === "begin" ? begin() : finish());

async function begin(): Promise<void> {
  for (const wait of ["question", "signal", "child"] as const) await submitAndPause(wait);
  for (const wait of ["key", "task"] as const) await order.submit(wait, { runId: wait });
  console.log("serving");
  await waitForFile("stopping");
  await submitAndPause("sleep");
  console.log("asleep");
}

async function submitAndPause(wait: Wait): Promise<void> {
  const run = await order.submit(wait, { runId: wait });
  const isPaused = async () => {
    const { status, interrupts } = await run.get();
    return status === "interrupted" && (wait !== "child" || JSON.stringify(interrupts).includes("Print it?"));
  };
  while (!(await isPaused())) await sleep(50);
}

async function finish(): Promise<void> {
  for (const [wait, answer] of Object.entries({ question: "approved", child: "printed" })) {
    const { interrupts } = await order.run(wait).get();
    await order.run(wait).answer(interrupts.find(({ value }) => typeof value === "string")!.id, answer);
  }
  await order.run("signal").signal("paid", "by card");
  const results = [];
  for (const wait of ["task", "sleep", "question", "signal", "child", "key"])
    results.push(await order.run(wait).result());
  console.log(`results: ${results.join(", ")}`);
  await app.close();
}
