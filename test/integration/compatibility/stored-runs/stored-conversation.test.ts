import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { Agent, Command } from "../../../../src/mod.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel } from "../../../../src/testing/model/scripted-model.ts";
import { buildAgent } from "../../../fixtures/conversation/agent.ts";
import { TestChat } from "../../../unit/sdk/ai-sdk/test-chat.ts";

/** Sends one more message to the stored chat, and then approves its request for staff. */
async function continueChat(unit?: string) {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-conversation-"));
  const path = join(folder, "store.db");
  const fixture = join(import.meta.dirname, "../../../fixtures/conversation/store.db.gz");
  await writeFile(path, gunzipSync(await readFile(fixture)));
  const saver = new SqliteSaver({ path });
  const llm = scriptedModel(["Soon.", "Done."], { by: "call" });
  const graph = buildAgent(saver, llm, unit);
  onTestFinished(async () => {
    await saver.close();
    await rm(folder, { recursive: true });
  });
  await saver.setup();
  const thread = { threadId: "c1" };
  const [request] = (await graph.getState(thread))!.interrupts;
  const handler = chatHandler(graph, { authorize: () => true, maxWaitMs: 0 });
  await (await TestChat.load(handler)).sendMessage({ text: "Hello?" });
  const { approvals } = await new Agent(graph).invoke(new Command({ resume: { [request!.id]: true } }), thread);
  return { approvals, llm, transcript: (await TestChat.load(handler)).transcript };
}

test("a stored chat keeps its stopped message, its withdrawn approval and its request for staff", async () => {
  const { llm, transcript } = await continueChat();
  expect(transcript).toEqual([
    ...["Order", "tool-order: output-error", "Refund", "News?", "Not yet."],
    ...["Stopped", "Hello?", "Soon. | tool-refund: refunded 2 | Done."],
  ]);
  expect(JSON.stringify(llm.calls[0]!.prompt)).toMatch(/not executed: .*Not executed yet.*Stopped/);
});

test("a stored request for staff is made again if its tool's schema has changed", async () => {
  const { approvals, transcript } = await continueChat("cents");
  expect(approvals).toMatchObject([{ tool: "refund" }]);
  expect(transcript.join()).not.toContain("refunded");
});
