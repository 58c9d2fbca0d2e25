import { expect, test } from "vitest";
import { z } from "zod";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import { invalidField } from "../../../support/error-matchers.ts";

function compile(context?: z.ZodObject) {
  return new StateGraph({ state: { ran: Annotation<boolean>() }, ...(context && { context }) })
    .addNode("work", () => ({ ran: true }))
    .addEdge(START, "work")
    .compile({ name: "g", region: "eu-west-1" });
}

test.each([["eu"], ["EU"], ["eu-west-1"], ["uk, eu"], [["eu"]], [{ regions: ["eu"] }]])(
  "the rule %j is refused among the values for nodes",
  async (residency) => {
    for (const field of ["context", "configurable"])
      await expect(compile().invoke({}, { [field]: { residency } })).rejects.toThrow(
        invalidField(`${field}.residency`),
      );
    await expect(compile(z.object({})).invoke({}, { context: { residency } })).rejects.toThrow(
      invalidField("context.residency"),
    );
  },
);

test("an application's own residency field passes", async () => {
  const context = { residency: "eu" };
  expect(await compile().invoke({}, { context: { residency: "Student hall 4" } })).toEqual({ ran: true });
  expect(await compile().invoke({}, { context, residency: "eu" })).toEqual({ ran: true });
  for (const others of [{}, { since: z.date().optional() }])
    expect(await compile(z.object({ residency: z.string(), ...others })).invoke({}, { context })).toEqual({
      ran: true,
    });
});
