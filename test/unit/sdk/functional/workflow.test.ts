import { expect, test } from "vitest";
import { Command, entrypoint, interrupt, MemorySaver, task, workflow } from "../../../../src/mod.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";

const config = { threadId: "t" };

test("task(), interrupt() and nested graphs find their run without a context argument", async () => {
  let count = 0;
  const reserve = task("reserve", async (item: string) => `${item}${++count}`);
  const review = workflow("review", async (item: string) => [await reserve(item), interrupt("ok?")]);
  const order = workflow({ name: "order", checkpointer: new MemorySaver() }, async (item: string) => [
    await reserve(item),
    await review.invoke(item),
  ]);
  await order.invoke("tea", config);
  expect(await order.invoke(new Command({ resume: true }), config)).toEqual(["tea1", ["tea2", true]]);
});

test.each([workflow, entrypoint])("can be pinned to a zone (%#)", async (define) => {
  const runIn = (region: string) => {
    const zones = { nordics: ["eu-north-1"] };
    const options = { name: "order", residency: "nordics", zones, region, checkpointer: new MemorySaver({ region }) };
    return define(options, () => "shipped").invoke(1, config);
  };
  expect(await runIn("eu-north-1")).toBe("shipped");
  await expect(runIn("eu-west-1")).rejects.toEqual(errorWith("ResidencyViolation"));
});

test("rejects invalid options", () => {
  expect(() => workflow({ name: "order", residency: [] }, () => 1)).toThrow(invalidField("residency"));
  expect(() => workflow("order", undefined as never)).toThrow(invalidField('workflow "order"'));
});
