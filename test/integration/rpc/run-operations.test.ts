/** One table of situations, which every interface to a run must answer alike. */
import { afterAll, describe, expect, test } from "vitest";
import { type AppLifecycle, lifecycleKey } from "../../../adapters/app/app-lifecycle.ts";
import { connectRuns, serveRuns } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { type AgentmaticError, MemorySaver, workflow } from "../../../src/mod.ts";
import { silentLogger } from "../../../src/ports.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import { connectGraph } from "../../../src/sdk/agent/remote/mod.ts";
import { encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { createCli } from "../../e2e/cluster/support/cli.ts";
import { createReplica } from "../../support/replica.ts";
import { until } from "../../support/wait.ts";

type Mode = "succeed" | "fail once" | "ask" | "ask and hold" | "wait";

/** A run's thread has the run's ID. */
interface Interface {
  submit(runId: string, input: Mode, user: string): Promise<unknown>;
  answer(runId: string, interruptId: string, value: string): Promise<unknown>;
  signal(runId: string, idempotencyKey: string): Promise<unknown>;
  retry(runId: string): Promise<unknown>;
  cancel(runId: string): Promise<unknown>;
  countQuestions(runId: string): Promise<number>;
}

const failed = new Set<string>();
const held = Promise.withResolvers<void>();
const job = workflow("job", async (mode: Mode, ctx): Promise<unknown> => {
  if (mode === "wait") return await ctx.waitForSignal("go");
  const answer = mode.startsWith("ask") ? ctx.interrupt<unknown>("Go on?") : "done";
  await ctx.task("work", async () => {
    if (mode === "ask and hold") await held.promise;
    if (mode !== "fail once" || failed.has(ctx.threadId)) return;
    failed.add(ctx.threadId);
    throw new Error("down");
  });
  return answer;
});

const app = createReplica({ graphs: { job }, store: new MemorySaver(), logger: silentLogger, slots: 32 });
await app.start();
const { coordinator } = (Reflect.get(app, lifecycleKey) as AppLifecycle).connection!;
const server = await serveRuns({ listen: "127.0.0.1:0", coordinator: coordinator as never });
const rpc = connectRuns([formatAddress(server.address)]);
const handler = app.handler({ access: "open" });
const send = (url: string, init: RequestInit) => handler(new Request(url, init));
const remote = await connectGraph<typeof job>("job", { url: "http://localhost", fetch: send });
afterAll(async () => {
  held.resolve();
  await rpc.close();
  await server.close();
  await app.close({ drainMs: 0 });
});

function throughHandle(graph: typeof remote): Interface {
  return {
    submit: (runId, input, user) => graph.submit(input, { runId, user }),
    answer: (runId, interruptId, value) => graph.run(runId).answer(interruptId, value),
    signal: (runId, idempotencyKey) => graph.run(runId).signal("go", "sent", { idempotencyKey }),
    retry: (runId) => graph.run(runId).retry(),
    cancel: (runId) => graph.run(runId).cancel(),
    countQuestions: async (threadId) => (await graph.getState({ threadId }))!.interrupts.length,
  };
}

function throughApi(
  runs: Pick<Required<RunsApi>, "submit" | "resume" | "signal" | "retry" | "cancel" | "getState">,
): Interface {
  return {
    submit: (runId, input, user) => runs.submit({ graph: "job", runId, input, context: { user } }),
    answer: (threadId, interruptId, value) => runs.resume({ threadId, answer: { [interruptId]: value } }),
    signal: (runId, idempotencyKey) =>
      runs.signal({ threadId: runId, runId, name: "go", payload: "sent", idempotencyKey }),
    retry: (runId) => runs.retry(runId),
    cancel: (runId) => runs.cancel(runId),
    countQuestions: async (threadId) => (await runs.getState({ threadId })).interrupts.length,
  };
}

async function http(method: string, path: string, body?: object): Promise<never> {
  const headers = { "content-type": "application/json" };
  const response = await send(`http://localhost${path}`, {
    method,
    headers,
    ...(body && { body: JSON.stringify(body) }),
  });
  const reply = (await response.json()) as { error: unknown };
  if (!response.ok) throw reply.error;
  return reply as never;
}

async function command(...args: string[]): Promise<never> {
  const { output, code } = await createCli(server.address)("--json", ...args);
  const reply = JSON.parse(output.split("\n").find((line) => line.startsWith("{"))!);
  if (code !== 0) throw reply.error;
  return reply as never;
}

const interfaces: Record<string, Interface> = {
  "the handle": throughHandle(app.graphs.job as never),
  "the URL client": throughHandle(remote),
  "app.runs": throughApi(app.runs),
  RPC: throughApi(rpc),
  HTTP: throughApi({
    submit: (request) => http("POST", "/runs", request),
    resume: ({ threadId, ...body }) => http("POST", `/threads/${threadId}/resume`, body),
    signal: ({ threadId, ...body }) => http("POST", `/threads/${threadId}/signals`, body),
    retry: (runId) => http("POST", `/runs/${runId}/retry`),
    cancel: (runId) => http("DELETE", `/runs/${runId}`),
    getState: ({ threadId }) => http("GET", `/threads/${threadId}/state`),
  }),
  "the command line": {
    submit: (runId, input, user) =>
      command("runs", "submit", "job", "--run", runId, "--input", `"${input}"`, "--user", user),
    answer: (runId, interruptId, value) => command("runs", "resume", runId, JSON.stringify({ [interruptId]: value })),
    signal: (runId, key) => command("runs", "signal", runId, "go", '"sent"', "--run", runId, "--idempotency-key", key),
    retry: (runId) => command("runs", "retry", runId),
    cancel: (runId) => command("runs", "cancel", runId),
    countQuestions: async (runId) =>
      ((await command("threads", "show", runId)) as { interrupts: [] }).interrupts.length,
  },
};

/** A run of Ada's that has come to rest. */
async function start(mode: Mode): Promise<{ id: string; question: string; run: ReturnType<typeof remote.run> }> {
  const run = await app.graphs.job.submit(mode, { runId: crypto.randomUUID(), user: "ada" });
  await until(async () => !["queued", "running"].includes((await run.get()).status), { what: "the run to rest" });
  return { id: run.id, run, question: (await run.get()).interrupts[0]?.id ?? "" };
}

async function outcome(call: Promise<unknown>): Promise<string> {
  const describeError = ({ code, details }: AgentmaticError) => [code, details?.reason].filter(Boolean).join(" ");
  return await call.then(() => "accepted", describeError);
}

type Started = Awaited<ReturnType<typeof start>>;
type Situation = readonly [
  name: string,
  mode: Mode,
  act: (via: Interface, started: Started) => Promise<unknown>,
  expected: unknown,
];

const stale = "FailedPrecondition stale-answer";
const situations: readonly Situation[] = [
  ["its owner repeats a submission", "succeed", (via, { id }) => outcome(via.submit(id, "succeed", "ada")), "accepted"],
  ["another user repeats it", "succeed", (via, { id }) => outcome(via.submit(id, "succeed", "bob")), "AlreadyExists"],
  ["its ID gets another input", "succeed", (via, { id }) => outcome(via.submit(id, "ask", "ada")), "AlreadyExists"],
  [
    "a retry is repeated after it has succeeded",
    "fail once",
    async (via, { id, run }) => [await outcome(via.retry(id)), await run.result(), await outcome(via.retry(id))],
    ["accepted", "done", "accepted"],
  ],
  [
    "a run that never failed is retried",
    "succeed",
    (via, { id }) => outcome(via.retry(id)),
    "FailedPrecondition retry-not-failed",
  ],
  ["an unknown run is cancelled", "succeed", (via) => outcome(via.cancel("unknown")), "NotFound"],
  [
    "a question is answered, and again after the run has ended",
    "ask",
    async (via, { id, question, run }) => [
      await outcome(via.answer(id, question, "first")),
      await run.result(),
      await outcome(via.answer(id, question, "second")),
    ],
    ["accepted", "first", stale],
  ],
  [
    "two answers arrive at once, and start long work",
    "ask and hold",
    async (via, { id, question }) =>
      (await Promise.all(["a", "b"].map((value) => outcome(via.answer(id, question, value))))).sort(),
    [stale, "accepted"],
  ],
  [
    "an answer names no question of the run",
    "ask",
    (via, { id }) => outcome(via.answer(id, "other|job!0", "yes")),
    stale,
  ],
  [
    "a question is cancelled, read and answered",
    "ask",
    async (via, { id, question, run }) => [
      await outcome(via.cancel(id)),
      await outcome(run.result()),
      await via.countQuestions(id),
      await outcome(via.answer(id, question, "late")),
    ],
    ["accepted", "Cancelled", 0, "FailedPrecondition cancelled"],
  ],
  [
    "a signal ends the run, is repeated, and another follows",
    "wait",
    async (via, { id, run }) => [
      await via.signal(id, "first"),
      await run.result(),
      await via.signal(id, "first"),
      await outcome(via.signal(id, "second")),
    ],
    [{ duplicate: false }, "sent", { duplicate: true }, "FailedPrecondition"],
  ],
];

describe.each(Object.entries(interfaces))("through %s", (_name, via) => {
  test.each(situations)("%s", async (_situation, mode, act, expected) => {
    expect(await act(via, await start(mode))).toEqual(expected);
  });
});

test("answers and signals keep their types through a handle, the URL client and RPC", async () => {
  const value = { at: new Date(0), tags: new Set(["a"]) };
  const sends = [app.graphs.job, remote].map((graph) => ({
    ask: ({ id, question }: Started) => graph.run(id).answer(question, value),
    wait: ({ id }: Started) => graph.run(id).signal("go", value),
  }));
  const overRpc = {
    ask: ({ id, question }: Started) => rpc.resume({ threadId: id, encoded: encodeValue({ [question]: value }) }),
    wait: ({ id }: Started) => rpc.signal({ threadId: id, name: "go", encoded: encodeValue(value) }),
  };
  for (const each of [...sends, overRpc])
    for (const mode of ["ask", "wait"] as const) {
      const started = await start(mode);
      await each[mode](started);
      expect(await started.run.result()).toEqual(value);
    }
});
