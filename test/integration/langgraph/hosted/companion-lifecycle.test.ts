// Whatever removes, exports or moves a hosted graph's thread also covers its companion, `lg/<id>`.
import { Annotation, START, StateGraph } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { MemorySaver, type Saver } from "../../../../src/mod.ts";
import { deleteThread } from "../../../../src/storage/retention/deletion/delete-thread.ts";
import { erase, exportPersonalData, ThreadExpiry } from "../../../../src/storage/savers.ts";
import { copyThread } from "../../../../src/storage/transfer/mod.ts";
import { portsAt } from "../../../support/data-api.ts";
import { State } from "../sample-graphs.ts";

const config = { threadId: "t", user: "mia" };
/** Only the companion stores the subgraph's `draft`. */
const inner = new StateGraph(Annotation.Root({ draft: Annotation<string> }))
  .addNode("write", () => ({ draft: "private draft" }))
  .addEdge(START, "write")
  .compile();
const builder = new StateGraph(State).addNode("outer", () => inner.invoke({}).then(() => ({}))).addEdge(START, "outer");

async function seedStore(): Promise<Saver> {
  const checkpointer = new MemorySaver();
  await fromLangGraph(builder, { checkpointer }).invoke({ log: ["first"] }, config);
  expect(await checkpointer.threads({ limit: 10 })).toEqual(["lg/t", "t"]);
  return checkpointer;
}

it.each<[string, (saver: Saver) => Promise<unknown>]>([
  ["deletion", (saver) => deleteThread(saver, "t")],
  ["expiry", (saver) => new ThreadExpiry(saver, { ttlMs: 1_000, ports: portsAt(() => Date.now() + 600_000) }).sweep()],
  ["erasure", (saver) => erase(saver, { user: "mia" })],
])("%s leaves neither thread, and no run of either", async (_, remove) => {
  const saver = await seedStore();
  await remove(saver);
  expect(await saver.threads({ limit: 10 })).toEqual([]);
  expect(await saver.listRuns({ limit: 10 })).toEqual([]);
});

it("a personal export lists the companion's data under the thread's own ID", async () => {
  const threadIds = new Set<string | undefined>();
  for await (const { threadId, data } of exportPersonalData(await seedStore(), { user: "mia" }))
    if (JSON.stringify(data).includes("private draft")) threadIds.add(threadId);
  expect([...threadIds]).toEqual(["t"]);
});

it("a thread that was copied to another store refuses runs until its companion follows", async () => {
  const [source, to] = [await seedStore(), new MemorySaver()];
  const invoke = () => fromLangGraph(builder, { checkpointer: to }).invoke({ log: ["second"] }, config);
  await copyThread(source, "t", { to });
  await expect(invoke()).rejects.toMatchObject({ code: "FailedPrecondition" });
  await copyThread(source, "lg/t", { to });
  expect(await invoke()).toEqual({ log: ["first", "second"] });
});
