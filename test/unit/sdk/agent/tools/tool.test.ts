import { expect, test } from "vitest";
import { z } from "zod";
import { Command } from "../../../../../src/engine/graph/command.ts";
import { type StandardSchema, tool } from "../../../../../src/mod.ts";
import { toJson } from "../../../../../src/sdk/agent/tools/output/result-to-json.ts";
import { errorWith, invalidField, type Mention, mentioning } from "../../../../support/error-matchers.ts";

/** A Standard Schema that validates but cannot be converted to JSON Schema. */
const validateOnlySchema: StandardSchema<unknown, { n: number }> = {
  "~standard": {
    version: 1,
    vendor: "hand",
    validate: async (value) => {
      const n = (value as { n?: unknown } | null)?.n;
      if (typeof n === "number") return { value: { n: n + 1 } };
      const issues = Array.from({ length: 12 }, () => ({ message: "must be a number", path: [{ key: "n" }, 0] }));
      return { issues };
    },
  },
};

test("requires jsonSchema for a schema without JSON Schema support", async () => {
  const options = { name: "t", description: "d", input: validateOnlySchema, execute: ({ n }: { n: number }) => n };
  expect(() => tool(options)).toThrow(invalidField('tool "t": jsonSchema', "hand"));
  const created = tool({ ...options, jsonSchema: { type: "object", properties: { n: { type: "number" } } } });
  expect(created.jsonSchema).toEqual({ type: "object", properties: { n: { type: "number" } } });
  expect(await created.read({ n: 1 })).toEqual({ n: 2 });
  const issue = "input.n[0]: must be a number";
  await expect(created.read({})).rejects.toMatchObject({
    code: "InvalidArgument",
    // Ten of the twelve issues are listed, and the other two are counted.
    message: mentioning(Array(10).fill(issue).join("; "), 2),
  });
});

test("derives JSON Schema from zod and requires jsonSchema if the conversion fails", async () => {
  const created = tool({
    name: "t",
    description: "d",
    input: z.object({ n: z.number().default(3) }),
    execute: ({ n }) => n,
  });
  // The schema fills in defaults, so the model may omit the field.
  expect(created.jsonSchema).toMatchObject({ type: "object", properties: { n: { type: "number", default: 3 } } });
  expect(created.jsonSchema).not.toHaveProperty("required");
  expect(created.read({})).toEqual({ n: 3 });
  expect(() => tool({ name: "t", description: "d", input: z.object({ at: z.date() }), execute: () => 0 })).toThrow(
    invalidField('tool "t": jsonSchema', "zod"),
  );
  const explicit = tool({
    name: "t",
    description: "d",
    input: z.object({ at: z.coerce.date() }),
    jsonSchema: z.toJSONSchema(z.object({ at: z.iso.datetime() })),
    execute: ({ at }) => at.getTime(),
  });
  expect(explicit.read({ at: "1970-01-01T00:00:01Z" })).toEqual({ at: new Date(1_000) });
});

test("rejects an invalid definition and names the tool and field", () => {
  const input = z.object({});
  const good = { name: "t", description: "d", input, execute: () => 0 };
  expect(() => tool({ ...good, name: "two words" })).toThrow(invalidField("name"));
  expect(() => tool({ ...good, name: "x".repeat(65) })).toThrow(invalidField("name"));
  expect(() => tool({ ...good, description: "" })).toThrow(invalidField('tool "t": description'));
  expect(() => tool({ ...good, input: { type: "object" } as never })).toThrow(invalidField('tool "t": input'));
  expect(() => tool({ ...good, execute: undefined as never })).toThrow(invalidField('tool "t": execute'));
  expect(() => tool({ ...good, jsonSchema: "object" as never })).toThrow(invalidField('tool "t": jsonSchema'));
  expect(() => tool({ ...good, approval: "yes" as never })).toThrow(invalidField('tool "t": approval'));
  expect(() => tool({ ...good, timeoutMs: 0 })).toThrow(invalidField('tool "t": timeoutMs'));
  expect(() => tool({ ...good, retryPolicy: { maxAttempts: 0 } })).toThrow(
    invalidField('tool "t": retryPolicy.maxAttempts'),
  );
});

test("converts results like JSON.stringify and rejects lossy values with their path", () => {
  const rows = [{ at: new Date(0), url: new URL("https://example.org/"), gone: undefined }, [null, undefined, 1]];
  expect(toJson(rows, "r")).toEqual(JSON.parse(JSON.stringify(rows)));
  expect(toJson(Object.assign(Object.create(null), { a: 1 }), "r")).toEqual({ a: 1 });
  expect(toJson(Array(2), "r")).toStrictEqual([null, null]);
  const cycle: Record<string, unknown> = {};
  cycle.self = cycle;
  let shared: object = {};
  for (let level = 0; level < 30; level++) shared = { a: shared, b: shared };
  const cases: [value: unknown, path: string, mention: Mention][] = [
    [shared, expect.any(String), 1_000_000],
    [{ a: [Symbol()] }, "r.a[0]", "symbol"],
    [{ s: new Set() }, "r.s", "Set"],
    [new ArrayBuffer(2), "r", "ArrayBuffer"],
    [{ f: () => 0 }, "r.f", "function"],
    [cycle, expect.any(String), "r.self.self"],
    [[new Command({ goto: "next" })], "r[0]", "Command"],
  ];
  for (const [value, path, mention] of cases) {
    expect(() => toJson(value, "r")).toThrow(errorWith("StateNotSerializable", { path }, mention));
  }
});
