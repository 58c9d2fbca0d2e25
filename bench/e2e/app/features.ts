/** The cases that drive `feature-jobs.ts`, through an app's graphs or over HTTP. */
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { getRequestListener } from "@hono/node-server";
import { runConcurrently } from "../harness/run-concurrently.ts";
import type { Backend, Binding } from "./backend.ts";
import { importBuilt } from "./built-package.ts";
import * as featureJobs from "./feature-jobs.ts";

const { progressReports, ...definitions } = featureJobs;
type Jobs = typeof definitions;
/** Does the measured work, and returns how many operations that was. */
type Work = () => Promise<number>;

const statusReads = 20;

/** Each case prepares what is not measured, and returns the rest. */
const features = {
  "a run of one key": async (jobs, size) => {
    const key = crypto.randomUUID();
    return () => submitAll(size, () => jobs.keyed.submit(key));
  },
  "a run of a shared limit": async (jobs, size) => () =>
    submitAll(size, (index) => (index % 2 ? jobs.sharedA : jobs.sharedB).submit(index)),
  "joining a busy key": async (jobs, size) => {
    const key = crypto.randomUUID();
    await jobs.blocked.submit(key);
    return () => repeat(size, () => jobs.blocked.submit(key, { whenBusy: "join" }));
  },
  "the status of the last run in a line": async (jobs, size) => {
    const key = crypto.randomUUID();
    await runConcurrently(size, 16, () => jobs.blocked.submit(key));
    const last = await jobs.blocked.submit(key);
    return () => repeat(statusReads, () => last.get());
  },
  "a task after Date, random and a UUID": async (jobs, size) => () => finish(jobs.bodyValues.submit(size), size),
  "ctx.store in a body": async (jobs, size) => () => finish(jobs.storeCalls.submit(size), size),
  "a task without an id in an async map": async (jobs, size) => () => finish(jobs.asyncMap.submit(size), size),
  "a task with one attempt": async (jobs, size) => () => finish(jobs.singleAttempts.submit(size), size),
  "a task with progress of that many KiB": async (jobs, size) => () =>
    finish(jobs.progress.submit(size), progressReports),
  "sending a signal that queues": async (jobs, size) => {
    const run = await jobs.consumer.submit({ left: size, waits: true });
    return () => repeat(size, (index) => run.signal("item", index));
  },
  "consuming a queued signal": async (jobs, size) => {
    const run = await jobs.consumer.submit({ left: size, waits: true });
    await repeat(size, (index) => run.signal("item", index));
    return () => run.signal("go").then(() => finish(run, size));
  },
  "an event with one listener": async (jobs, size) => async () => {
    await runConcurrently(size - 1, 16, (index) => jobs.published.submit(index));
    const { started } = await (await jobs.published.submit(size)).result();
    return await finish(jobs.listener.run(started.listener!), size);
  },
  "a run that an event cancels": async (jobs, size) => {
    await repeat(size, async (index) => await untilPaused(await jobs.stoppable.submit(index)));
    return () => finish(jobs.stopped.submit(0), size);
  },
  "a repeated runId": async (jobs, size) => {
    const id = crypto.randomUUID();
    await finish(jobs.once.submit(id), 1);
    return () => repeat(size, () => jobs.once.submit(id));
  },
  "a throttled run": async (jobs, size) => () => submitAll(size, (index) => jobs.throttled.submit(index)),
  "a submission with a signal": async (jobs, size) => {
    const key = crypto.randomUUID();
    return () => repeat(size, (index) => jobs.blocked.submit(key, { signal: ["item", index] }));
  },
  "an answer": async (jobs, size) => async () => {
    const run = await jobs.questions.submit(size);
    return await repeat(size, async (index) => {
      for await (const { interrupts } of run.watch())
        if (interrupts[0]?.value === index) return await run.answer(interrupts[0].id, true);
    });
  },
  "a retry": async (jobs, size) => {
    const key = crypto.randomUUID();
    const runs = await runConcurrently(size, 16, () => jobs.flaky.submit(key));
    await runConcurrently(size, 16, (index) => runs[index]!.result().catch(() => undefined));
    await finish(jobs.fix.submit(key), 1);
    return () => submitAll(size, (index) => runs[index]!.retry().then(() => runs[index]!));
  },
  "ctx.recordUsage": async (jobs, size) => () => finish(jobs.usage.submit(size), size),
  "a tool call with state": async (jobs, size) => () => finish(jobs.noting.submit(`${size}`), size),
  "a steering message": async (jobs, size) => async () => {
    const options = { threadId: crypto.randomUUID(), whenBusy: "steer" } as const;
    await repeat(size - 1, (index) => jobs.steered.submit(`Note ${index}`, options));
    return await finish(jobs.steered.submit("That is all", options), size);
  },
} satisfies Record<string, (jobs: Jobs, size: number) => Promise<Work>>;

export type FeatureName = keyof typeof features;

interface Handle {
  result(): Promise<unknown>;
}

async function finish(run: Handle | Promise<Handle>, operations: number): Promise<number> {
  await (await run).result();
  return operations;
}

async function untilPaused(run: { watch(): AsyncIterable<{ status: string }> }): Promise<void> {
  for await (const { status } of run.watch()) if (status === "interrupted") return;
}

async function repeat(count: number, operation: (index: number) => Promise<unknown>): Promise<number> {
  return (await runConcurrently(count, 1, operation)).length;
}

/** Waits only for the run that was submitted last, because each waiting caller adds a cost of its own. */
async function submitAll(runs: number, submit: (index: number) => Promise<Handle>): Promise<number> {
  await runConcurrently(runs - 1, 16, submit);
  return await finish(submit(runs - 1), runs);
}

/** With `overHttp`, the client is in the application's process, so its cost counts too. */
export async function featuresBackend({ checkpointer: store, cluster }: Binding, overHttp: boolean): Promise<Backend> {
  const app = (await importBuilt("/app")).createApp({ graphs: definitions, store, cluster });
  await app.start();
  const jobs = (overHttp ? await connectJobs(app.handler({ access: "open" })) : app.graphs) as Jobs;
  let work: Work;
  return {
    features: {
      async prepare(name, size) {
        work = await features[name as FeatureName](jobs, size);
      },
      run: () => work(),
    },
  };
}

async function connectJobs(handler: (request: Request) => Promise<Response>): Promise<unknown> {
  const { connectGraph } = await importBuilt("/client");
  const server = createServer(getRequestListener((request) => handler(request)));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const connect = async ([name, definition]: [string, Jobs[keyof Jobs]]) => {
    const remote = await connectGraph(name, { url });
    // The URL client cannot submit a workflow with a key or a `runId` function, or text to an agent.
    const submit = async (input: unknown, options?: object) =>
      remote.run(await postRun(url, { graph: name, input, ...options }));
    return [name, "plan" in definition && !definition.plan.key && name !== "once" ? remote : { submit }];
  };
  return Object.fromEntries(await Promise.all(Object.entries(definitions).map(connect)));
}

async function postRun(url: string, request: object): Promise<string> {
  const headers = { "content-type": "application/json" };
  const response = await fetch(`${url}/runs`, { method: "POST", headers, body: JSON.stringify(request) });
  if (!response.ok) throw new Error(`POST /runs failed: ${await response.text()}`);
  return (await response.json()).runId;
}
