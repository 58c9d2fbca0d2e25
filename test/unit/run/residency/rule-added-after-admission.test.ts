/** Tests a thread that gets a residency rule while one of its runs is being admitted. */
import { expect, test } from "vitest";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { errorWith } from "../../../support/error-matchers.ts";

test("an out-of-region run cannot read a thread that was bound during its admission", async () => {
  const store = new MemoryStore();
  const seen: string[] = [];
  const open = (region: string, saver: MemorySaver) =>
    new StateGraph({ text: Annotation<string> })
      .addNode("look", ({ text }) => {
        seen.push(`${text} in ${region}`);
        return {};
      })
      .addEdge(START, "look")
      .compile({ name: "g", checkpointer: saver, region });
  const saver = () => new MemorySaver({ store, region: "eu-west-1" });
  const slow = saver();
  const admit = slow.admit.bind(slow);
  const [reached, go] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  slow.admit = async (admission) => {
    reached.resolve();
    await go.promise;
    return await admit(admission);
  };
  const late = open("us-east-1", slow).invoke({}, { threadId: "t" });
  late.catch(() => undefined);
  await reached.promise;
  await open("eu-west-1", saver()).invoke({ text: "kept" }, { threadId: "t", residency: "eu" });
  go.resolve();
  await expect(late).rejects.toMatchObject({ code: "ResidencyViolation" });
  expect(seen).toEqual(["kept in eu-west-1"]);
});

test("a graph's rule does not count as widening a thread's narrower rule", async () => {
  const graph = new StateGraph({ text: Annotation<string> })
    .addNode("greet", ({ text }) => ({ text: `hello ${text}` }))
    .addEdge(START, "greet")
    .compile({
      name: "g",
      residency: "eu",
      checkpointer: new MemorySaver({ region: "eu-west-1" }),
      region: "eu-west-1",
    });
  await graph.invoke({ text: "Ada" }, { threadId: "t", residency: "eu-west-1" });
  expect(await graph.invoke({ text: "Bob" }, { threadId: "t" })).toEqual({ text: "hello Bob" });
  const wider = graph.invoke({}, { threadId: "t", residency: "eu" });
  await expect(wider).rejects.toThrow(errorWith("ResidencyViolation", { filter: "residency" }, "eu-west-1"));
});

test("a thread's state can be read only in its allowed regions", async () => {
  const checkpointer = new MemorySaver({ region: "eu-west-1" });
  const open = (region: string) =>
    new StateGraph({ text: Annotation<string> })
      .addNode("greet", ({ text }) => ({ text: `hello ${text}` }))
      .addEdge(START, "greet")
      .compile({ name: "g", checkpointer, region });
  const [inside, outside] = [open("eu-north-1"), open("us-east-1")];
  await inside.invoke({ text: "Ada" }, { threadId: "t", residency: "eu" });
  expect((await inside.getState({ threadId: "t" }))?.values).toEqual({ text: "hello Ada" });
  const violation = errorWith("ResidencyViolation", { filter: "residency" }, "us-east-1");
  await expect(outside.getState({ threadId: "t" })).rejects.toThrow(violation);
  await expect(outside.getStateHistory({ threadId: "t" }).next()).rejects.toThrow(violation);
  await expect(outside.branch({ threadId: "t" }, "u")).rejects.toThrow(violation);
});
