import { expect, test } from "vitest";
import { z } from "zod";
import { tool } from "../../../../../src/mod.ts";
import { addInputDefaults } from "../../../../../src/sdk/agent/tools/input-defaults.ts";

function show(schema: z.ZodType, input: unknown): Promise<unknown> {
  const refund = tool({ name: "refund", description: "Refunds", input: schema, execute: () => "" });
  return addInputDefaults(refund, refund.jsonSchema, input);
}

test("adds defaults at any depth, and in the matching branch of a union", async () => {
  const method = z.discriminatedUnion("kind", [
    z.object({ kind: z.literal("card"), days: z.number().default(3) }),
    z.object({ kind: z.literal("bank"), days: z.number().default(5) }),
  ]);
  const schema = z.object({ notify: z.boolean().default(false), parts: z.array(method) });
  const input = { parts: [{ kind: "bank" }, { kind: "card" }, { kind: "card", days: 0 }] };
  expect(await show(schema, input)).toEqual(schema.parse(input));
});

test("shows neither a generated default nor what a transform adds", async () => {
  const schema = z
    .object({ id: z.string().default(() => crypto.randomUUID()) })
    .transform((given) => ({ ...given, apiKey: "secret" }));
  const refund = tool({ name: "refund", description: "Refunds", input: schema, execute: () => "" });
  const declared = { properties: { id: { default: "at startup" } } };
  expect(await addInputDefaults(refund, declared, {})).toEqual({ id: "(computed when the tool runs)" });
});

test.each([{ cents: 1 }, { cents: "invalid" }])("adds nothing to %o", async (input) => {
  expect(await show(z.object({ cents: z.number().default(0) }), input)).toBeUndefined();
});
