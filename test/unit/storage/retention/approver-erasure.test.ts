import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { Annotation, Command, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { erase, exportPersonalData } from "../../../../src/storage/savers.ts";
import { readAnswer } from "../../../../src/storage/waits/resumes/approver-documents.ts";
import { collect } from "../../../support/collect.ts";

const user = "sam-okafor";

test.each([
  [
    { tenant: "acme", user },
    { tenant: "acme", user },
  ],
  [{ user }, { tenant: "acme", user }],
  [{ user }, { user }],
  [{ caller: user }, { caller: user }],
])("an answer by %j is exported and erased for %j, and the thread stays", async (approver, subject) => {
  const saver = new MemorySaver();
  const graph = new StateGraph({ answer: Annotation<unknown>() })
    .addNode("ask", async (_, ctx) => ({ answer: await ctx.interrupt("Refund?") }))
    .addEdge(START, "ask")
    .compile({ checkpointer: saver });
  await graph.invoke({}, { threadId: "t", runId: "r", tenant: "acme", user: "mia" });
  await graph.invoke(new Command({ resume: "yes" }), { threadId: "t", runId: "answer", ...approver });
  const run = (await saver.getRun("r"))!;

  await erase(saver, { tenant: "globex", user });
  expect(Object.values((await readAnswer(saver, run))!)).toContain(user);
  expect(await collect(exportPersonalData(saver, subject))).toMatchObject([{ type: "approval", threadId: "t" }]);
  expect(await erase(saver, subject)).toMatchObject({ threads: 0, documents: 1, mentions: [] });
  expect(await readAnswer(saver, run)).toEqual({ atMs: expect.any(Number) });
  expect((await graph.getState({ threadId: "t" }))?.values).toEqual({ answer: "yes" });
});

test("reads the approver documents and deletion markers of 0.3.0", async () => {
  const saver = new MemorySaver();
  const stored = JSON.parse(
    readFileSync(new URL("../../../fixtures/documents/approver.json", import.meta.url), "utf8"),
  );
  for (const [key, fields] of Object.entries(stored))
    await saver.putDocument({
      key,
      version: "1",
      expected: null,
      value: new TextEncoder().encode(JSON.stringify(fields)),
    });
  await erase(saver, { tenant: "acme", user: "sam" });
  for (const key of Object.keys(stored)) expect(await saver.getDocument(key)).toBeUndefined();
});
