/** A deploy that changes a graph's channels without `migrate`. */

import { expect, test } from "vitest";
import { Annotation, Command, MemorySaver, type Migrate, START, StateGraph } from "../../../../src/mod.ts";
import { decodeBody, encodeBody } from "../../../../src/storage/checkpoint/format/checkpoint-body.ts";
import { errorWith } from "../../../support/error-matchers.ts";

const thread = { threadId: "t" };
const approve = new Command({ resume: true });
const refusal = errorWith("FailedPrecondition", { reason: "channel-replaced" }, '"amount"', '"cents"', "migrate");

function setUp() {
  const checkpointer = new MemorySaver();
  const paid: unknown[] = [];
  const deploy = (channels: string[], options: { name?: string; migrate?: Migrate } = {}) =>
    new StateGraph(Object.fromEntries(channels.map((name) => [name, Annotation<number>()])))
      .addNode("pay", (state, ctx) => void (ctx.interrupt("Pay?") && paid.push(state[channels[0]!])))
      .addEdge(START, "pay")
      .compile({ name: "shop", checkpointer, ...options });
  return { deploy, paid, checkpointer };
}

test("a paused thread refuses a renamed channel, and continues with a migration", async () => {
  const { deploy, paid } = setUp();
  await deploy(["amount", "note"]).invoke({ amount: 7 }, thread);
  await expect(deploy(["cents", "note"]).invoke(approve, thread)).rejects.toEqual(refusal);
  expect((await deploy(["cents", "note"]).getState(thread))?.next).toEqual(["pay"]);
  const migrate: Migrate = ({ values, next }) => ({ values: { cents: values.amount }, next });
  await deploy(["cents", "note"], { migrate }).invoke(approve, thread);
  expect(paid).toEqual([7]);
});

test("a thread that release 0.6 paused refuses a renamed channel too", async () => {
  const { deploy, paid, checkpointer } = setUp();
  await deploy(["amount"]).invoke({ amount: 7 }, thread);
  const get = checkpointer.get.bind(checkpointer);
  checkpointer.get = async (...query) => {
    const { checkpoint, ...stored } = (await get(...query))!;
    const body = encodeBody({ ...decodeBody(checkpoint), graph: undefined, unset: undefined });
    return { ...stored, checkpoint: { ...checkpoint, body } };
  };
  await expect(deploy(["cents"]).invoke(approve, thread)).rejects.toEqual(refusal);
  await deploy(["amount", "note"]).invoke(approve, thread);
  expect(paid).toEqual([7]);
});

test("new input and a state update are refused too, and a rollback continues the thread", async () => {
  const { deploy, paid } = setUp();
  await deploy(["amount"]).invoke({ amount: 7 }, thread);
  await expect(deploy(["cents"]).invoke({}, thread)).rejects.toEqual(refusal);
  await expect(deploy(["cents"]).updateState(thread, {})).rejects.toEqual(refusal);
  await deploy(["amount"]).invoke(approve, thread);
  expect(paid).toEqual([7]);
});

test.each([
  ["adds a channel", ["amount", "unset", "extra", "more"], "shop"],
  ["removes a channel, as a rollback does", ["amount", "unset"], "shop"],
  ["renames a channel without a value", ["amount", "other", "extra"], "shop"],
  ["is another graph", ["amount", "other"], "audit"],
])("a version that %s needs no migration", async (_change, channels, name) => {
  const { deploy, paid } = setUp();
  await deploy(["amount", "unset", "extra"]).invoke({ amount: 7, extra: 1 }, thread);
  await deploy(channels, { name }).invoke(approve, thread);
  expect(paid).toEqual([7]);
});
