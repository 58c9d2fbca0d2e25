import { expect, test } from "vitest";
import { z } from "zod";
import {
  Annotation,
  type Channel,
  createReactAgent,
  MemorySaver,
  MessagesAnnotation,
  START,
  StateGraph,
} from "../../../../../../src/mod.ts";
import { createStructuredOutput } from "../../../../../../src/sdk/agent/model/response/structured-output.ts";
import { errorWith, mentioning } from "../../../../../support/error-matchers.ts";
import { scripted } from "../../model-helpers.ts";

test("parses plain or fenced JSON and reports invalid output", async () => {
  const { read } = createStructuredOutput(z.object({ n: z.coerce.number() }));
  expect(await read(' {"n":"5"}\n')).toEqual({ value: { n: 5 } });
  expect(await read('```json\n{"n":5}\n```')).toEqual({ value: { n: 5 } });
  expect(await read("five")).toEqual({ problem: mentioning("output:", "JSON") });
  expect(await read('{"n":"five"}')).toEqual({ problem: expect.stringMatching(/^output\.n: /) });
  const asynchronous = createStructuredOutput(z.object({ n: z.number() }).refine(async ({ n }) => n > 5, "too small"));
  expect(await asynchronous.read('{"n":5}')).toEqual({ problem: "output: too small" });
});

test("adds additionalProperties: false to object schemas without changing literal values", async () => {
  const { format } = createStructuredOutput(
    z.object({
      list: z.array(z.object({ a: z.string() })),
      open: z.looseObject({ b: z.string() }),
      map: z.record(z.string(), z.number()),
      one: z.literal("x").default("x"),
    }),
  );
  expect((await format).responseFormat).toMatchObject({
    type: "json",
    schema: {
      additionalProperties: false,
      properties: {
        list: { items: { properties: { a: { type: "string" } }, additionalProperties: false } },
        open: { additionalProperties: {} },
        map: { additionalProperties: { type: "number" } },
        one: { const: "x", default: "x" },
      },
    },
  });
  const given = { type: "object", properties: {}, default: { type: "object", properties: {} } };
  expect((await createStructuredOutput(z.date(), given).format).responseFormat).toEqual({
    type: "json",
    schema: { ...given, additionalProperties: false },
  });
});

test("handles properties that are named like JSON Schema keywords", async () => {
  const inner = { type: "object", properties: {} };
  const given = { type: "object", properties: { default: inner, enum: inner } };
  const closed = { ...inner, additionalProperties: false };
  expect((await createStructuredOutput(z.unknown(), given).format).responseFormat).toMatchObject({
    schema: { properties: { default: closed, enum: closed } },
  });
});

test("does not treat model output with an __overwrite__ key as an Overwrite", async () => {
  const response = { __overwrite__: "evil" };
  const input = { messages: { role: "user", content: "go" } } as const;
  const options = { name: "a", llm: scripted([JSON.stringify(response)]), output: z.record(z.string(), z.string()) };
  const persistent = createReactAgent({ ...options, checkpointer: new MemorySaver() });
  expect((await persistent.invoke(input, { threadId: "t" })).output).toEqual(response);
  expect((await persistent.getState({ threadId: "t" }))?.values.output).toEqual(response);
  const runAsSubgraph = (output: Channel<unknown>) =>
    new StateGraph({ ...MessagesAnnotation.spec, output })
      .addNode("a", createReactAgent(options))
      .addEdge(START, "a")
      .compile()
      .invoke(input);
  expect((await runAsSubgraph(Annotation<unknown>())).output).toEqual(response);
  const list = Annotation<unknown>({ reducer: (all, item) => [all, item].flat(), default: () => [] });
  await expect(runAsSubgraph(list)).rejects.toThrow(errorWith("NodeFailed", { node: "a" }, "output", "__overwrite__"));
});
