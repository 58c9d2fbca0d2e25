/** Public functions reject invalid input with an error that names the field, before anything is stored. */
import { describe, expect, test } from "vitest";
import { CoordinatorCore } from "../../../../src/cluster/coordinator/coordinator-core.ts";
import { Worker } from "../../../../src/cluster/worker/worker.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { Annotation, Command, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { collect } from "../../../support/collect.ts";

const builder = () => new StateGraph({ n: Annotation<number>() }).addNode("a", () => ({ n: 1 })).addEdge(START, "a");

/** Configs that a JavaScript caller could pass. */
const configs: readonly [field: string, config: object][] = [
  ["whenBusy", { whenBusy: "bogus" }],
  ["runId", { runId: null }],
  ["checkpointId", { checkpointId: 5 }],
  ["signal", { signal: {} }],
  ["context", { context: "eu" }],
  ["caller", { caller: {} }],
  ["correlationId", { correlationId: 5 }],
  ["correlationId", { correlationId: "c".repeat(257) }],
  ["correlationId", { correlationId: "c\nlevel=error" }],
  ["trace", { trace: "x" }],
  ["maxSteps", { maxSteps: 0 }],
  ["maxSteps", { maxSteps: "5" }],
  ["maxAttempts", { maxAttempts: 0 }],
  ["residency.regions", { residency: {} }],
];

async function catchError(body: () => unknown): Promise<unknown> {
  try {
    return await body();
  } catch (thrown) {
    return thrown;
  }
}

function expectInvalid(thrown: unknown, field: string): void {
  expect(thrown).toBeInstanceOf(AgentmaticError);
  expect(["InvalidArgument", "InvalidGraph"]).toContain((thrown as AgentmaticError).code);
  expect((thrown as AgentmaticError).message).toContain(field);
}

describe("invoke", () => {
  test.each(configs)("rejects %s: %o", async (field, config) => {
    const saver = new MemorySaver();
    const graph = builder().compile({ checkpointer: saver });
    expectInvalid(await catchError(() => graph.invoke({ n: 0 }, { threadId: "t", ...config } as never)), field);
    expect(await saver.listRuns({ limit: 1 })).toEqual([]);
  });
});

describe("stream", () => {
  test.each([["bogus"], [null], [["values", "bogus"]]])("rejects streamMode: %o", async (streamMode) => {
    const graph = builder().compile({ checkpointer: new MemorySaver() });
    const consume = async () => {
      for await (const _part of graph.stream({ n: 0 }, { threadId: "t", streamMode } as never));
    };
    expectInvalid(await catchError(consume), "streamMode");
  });
});

describe("arguments of the wrong type", () => {
  const withSaver = () => builder().compile({ checkpointer: new MemorySaver() });

  const thread = { threadId: "t" };
  test.each([[null], [5], ["t"], [true]])("rejects %o", async (given) => {
    const invalid = given as never;
    const inputs = [
      ["config", () => withSaver().invoke({ n: 0 }, invalid)],
      ["config", () => builder().compile().invoke({ n: 0 }, invalid)],
      ["config", () => collect(withSaver().stream({ n: 0 }, invalid))],
      ["config", () => withSaver().getState(invalid)],
      ["options", () => withSaver().getState(thread, invalid)],
      ["config", () => collect(withSaver().getStateHistory(invalid))],
      ["options", () => collect(withSaver().getStateHistory(thread, invalid))],
      ["filter", () => collect(withSaver().getStateHistory(thread, { filter: invalid }))],
      ["config", () => withSaver().updateState(invalid, { n: 1 })],
      ["config", () => withSaver().branch(invalid, "u")],
    ] as const;
    for (const [field, body] of inputs) expectInvalid(await catchError(body), field);
  });

  test("rejects an invalid checkpoint ID, goto target or history cursor", async () => {
    expectInvalid(
      await catchError(() => withSaver().getState({ threadId: "t", checkpointId: {} as never })),
      "checkpointId",
    );
    const nameless = new Command({ goto: Symbol("s") as never });
    expectInvalid(await catchError(() => withSaver().invoke(nameless, thread)), "input.goto");
    const history = withSaver().getStateHistory(thread, { before: null as never });
    expectInvalid(await catchError(() => collect(history)), "before");
  });
});

test("rejects updateState without a checkpointer", async () => {
  const edit = () => builder().compile().updateState({ threadId: "t" }, { n: 1 });
  expectInvalid(await catchError(edit), "checkpointer");
});

test("does not mistake JSON input with a constructor key for a Command", async () => {
  const graph = builder().compile({ checkpointer: new MemorySaver() });
  const input = JSON.parse('{"constructor":{"name":"Command"},"goto":["a"],"answers":false}') as never;
  expectInvalid(await catchError(() => graph.invoke(input, { threadId: "t" })), "input.constructor");
});

describe("history", () => {
  test.each([[-1], ["x"], [Number.NaN], [1.5]])("rejects limit: %o", async (limit) => {
    const graph = builder().compile({ checkpointer: new MemorySaver() });
    const consume = async () => {
      for await (const _state of graph.getStateHistory({ threadId: "t" }, { limit } as never));
    };
    expectInvalid(await catchError(consume), "limit");
  });
});

describe("building", () => {
  const cases: readonly [string, string, () => unknown][] = [
    ["state", "StateGraph(undefined)", () => new StateGraph(undefined as never)],
    ["state", "StateGraph(5)", () => new StateGraph(5 as never)],
    [
      "from",
      "addEdge(undefined)",
      () =>
        builder()
          .addEdge(undefined as never, "a")
          .compile(),
    ],
    [
      "from",
      "addEdge(5)",
      () =>
        builder()
          .addEdge(5 as never, "a")
          .compile(),
    ],
    [
      "targets",
      "targets: 5",
      () =>
        builder()
          .addConditionalEdges("a", () => "a", 5 as never)
          .compile(),
    ],
    [
      "ends",
      "ends: 'x'",
      () =>
        builder()
          .addNode("b", () => ({}), { ends: "x" } as never)
          .addEdge("a", "b")
          .compile(),
    ],
    ["name", "name: ''", () => builder().compile({ name: "" })],
    ["name", "name: 5", () => builder().compile({ name: 5 } as never)],
    ["version", "version: ''", () => builder().compile({ version: "" })],
    ["checkpointer", "checkpointer: {}", () => builder().compile({ checkpointer: {} } as never)],
    ["interruptBefore", "interruptBefore: 'a'", () => builder().compile({ interruptBefore: "a" } as never)],
    ["region", "region: 5", () => builder().compile({ region: 5 } as never)],
    ["ports", "ports: {}", () => builder().compile({ ports: {} } as never)],
    ["ports", "ports: null", () => builder().compile({ ports: null } as never)],
    ["cluster", "cluster: {}", () => builder().compile({ cluster: {} } as never)],
    ["Command", "new Command()", () => new (Command as unknown as new () => unknown)()],
  ];
  test.each(cases)("rejects an invalid %s in %s", async (field, _what, build) => {
    expectInvalid(await catchError(build), field);
  });
});

describe("invalid node results", () => {
  test.each([[new Date(0)], [new Map([["n", 5]])], [new Set([1])]])("rejects %o", async (value) => {
    const graph = new StateGraph({ n: Annotation<number>() })
      .addNode("a", (() => value) as never)
      .addEdge(START, "a")
      .compile();
    expect(await catchError(() => graph.invoke({ n: 0 }))).toMatchObject({ code: "NodeFailed" });
  });
});

describe("Worker", () => {
  const plan = builder().plan({ name: "g" });
  const base = { graphs: [plan], saver: new MemorySaver(), ports: systemPorts };
  const cases: readonly [string, unknown][] = [
    ["slots", 0],
    ["slots", -1],
    ["slots", Number.NaN],
    ["slots", 1.5],
    ["heartbeatMs", 0],
    ["heartbeatMs", Number.NaN],
    ["leaseMs", 0],
    ["leaseMs", -5],
    ["graphs", [plan, builder().plan({ name: "g", version: "v2" })]],
  ];
  test.each(cases)("rejects %s: %o", async (field, value) => {
    expectInvalid(await catchError(() => new Worker({ ...base, [field]: value } as never)), field);
  });
});

describe("Coordinator", () => {
  const dialer = {
    dial: () => {
      throw new Error("not here");
    },
  };
  const base = { saver: new MemorySaver(), dialer, workers: ["w:1"], ports: systemPorts };
  const cases: readonly [string, unknown][] = [
    ["heartbeatTimeoutMs", 0],
    ["heartbeatTimeoutMs", Number.NaN],
    ["takeoverMs", 0],
    ["takeoverMs", Number.NaN],
    ["queue", { max: 0 }],
    ["queue", { perKey: { concurrency: Number.NaN } }],
  ];
  test.each(cases)("rejects %s: %o", async (field, value) => {
    expectInvalid(await catchError(() => new CoordinatorCore({ ...base, [field]: value } as never)), field);
  });
});
