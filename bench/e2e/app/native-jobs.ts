import type { Backend } from "./backend.ts";
import { importBuilt, openSaver } from "./built-package.ts";
import { type JobInput, runJob } from "./jobs.ts";

const { workflow } = await importBuilt("");
const { createApp } = await importBuilt("/app");

const defineJob = (concurrency?: number) =>
  workflow({ name: `job-${concurrency ?? "unlimited"}`, ...(concurrency && { concurrency }) }, (input: JobInput, ctx) =>
    runJob(input, {
      task: (name, work) => ctx.task(name, work),
      sleep: (ms) => ctx.sleep(ms),
      waitForSignal: () => ctx.waitForSignal("go"),
    }),
  );

/** Replicas share a process, and so a clock, but each has its own saver, coordinator and worker. The last one sends the signals. */
export async function jobsBackend(replicas: number): Promise<Backend> {
  const graphs = { unlimited: defineJob(), 1: defineJob(1), 10: defineJob(10) };
  const apps = [];
  for (let index = 0; index < replicas; index++) {
    const app = createApp({ name: `replica-${index}`, graphs, store: await openSaver() });
    await app.start();
    apps.push(app.graphs);
  }
  const [first, last] = [apps[0]!, apps.at(-1)!];
  return {
    jobs: {
      invoke: (input) => first.unlimited.invoke(input, { threadId: input.id, ...(input.wait && { runId: input.id }) }),
      submit: (input, concurrency) => first[concurrency ?? "unlimited"].submit(input, { runId: input.id }),
      signal: (runId) => last.unlimited.run(runId).signal("go", true),
    },
  };
}
