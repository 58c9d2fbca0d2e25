/** Turns that earlier versions have stored. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { buildTurn } from "../../../fixtures/durable-turn/turn.ts";
import * as withState from "../../../fixtures/tool-state/agents.ts";
import * as withFiles from "../../../fixtures/turn-files/turn.ts";
import * as withHistory from "../../../fixtures/turn-input-texts/turn.ts";
import * as withBlocks from "../../../fixtures/turn-list-blocks/turn.ts";
import { root } from "../../../support/imports.ts";

test("a stored turn is resumed from its start, and finishes without repeating a call", async () => {
  const store = unpackStore("durable-turn");
  const [effects, resumed] = [[] as string[], Promise.withResolvers<void>()];
  const answer = buildTurn((_user, effect) => effects.push(effect) && resumed.promise);
  await using app = createApp({ name: store, graphs: { answer }, store, logger: { log() {} } });
  await app.start();
  const response = await app.graphs.answer.resume("chat", { user: "ann" });
  resumed.resolve();
  const text = await response.text();
  expect(text.match(/receipt of ann|done\.|\[DONE\]/g)).toEqual(["receipt of ann", "done.", "[DONE]"]);
  expect(effects).toEqual(["answering", "saved Title, receipt of ann, It is done."]);
});

test("a turn with a file finishes, and a response that exceeds one value is read whole", async () => {
  const store = unpackStore("turn-files");
  const answer = withFiles.buildTurn(() => undefined);
  await using app = createApp({ name: store, graphs: { answer }, store, logger: { log() {} } });
  await app.start();
  const read = async (runId: string) => await (await app.graphs.answer.resume(runId, {}, { runId })).text();
  expect(await read("file")).toContain('"delta":"whole"');
  const large = await read("large");
  expect([large.length > 2 * withFiles.largeResultChars, large.endsWith("[DONE]\n\n")]).toEqual([true, true]);
});

test("a turn whose prompt refers to its input continues with the first execution's messages", async () => {
  const store = unpackStore("turn-input-texts");
  const answer = withHistory.buildTurn("second", () => undefined);
  await using app = createApp({ name: store, graphs: { answer }, store, logger: { log() {} } });
  await app.start();
  const { output } = await app.runs.wait("turn");
  expect(output).toEqual([...withHistory.history, "first"]);
});

test("a turn whose lists are stored in blocks finishes, and resumes with the message that it continues", async () => {
  const store = unpackStore("turn-list-blocks");
  const answer = withBlocks.buildTurn(() => undefined);
  await using app = createApp({ name: store, graphs: { answer }, store, logger: { log() {} } });
  await app.start();
  expect((await app.runs.wait("turn")).run.status).toBe("succeeded");
  const events = await (await app.graphs.answer.resume("chat", {}, { runId: "turn" })).text();
  expect([...events.matchAll(/"delta":"(.*?)"/g)].map(([, delta]) => delta)).toEqual([...withBlocks.texts, "40"]);
});

test("the tools of a turn and of an agent find their stored state", async () => {
  const store = unpackStore("tool-state");
  await using app = createApp({
    name: store,
    graphs: withState.buildAgents(() => undefined),
    store,
    logger: { log() {} },
  });
  await app.start();
  expect((await app.runs.wait("turn")).output).toBe("stored");
  await app.runs.wait("agent");
  const { values } = (await app.graphs.agent.getState({ threadId: "agent" }))!;
  expect(values.messages.at(-1)?.content).toMatchObject([{ text: "stored" }]);
});

function unpackStore(fixture: string): string {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-turn-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const path = join(folder, "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures", fixture, "store.db.gz"))));
  return `sqlite://${path}`;
}
