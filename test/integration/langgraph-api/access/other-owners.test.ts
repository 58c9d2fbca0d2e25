/** No request loads another owner's records, even at a replica that has just started. */
import { Auth } from "@langchain/langgraph-sdk/auth";
import { expect, onTestFinished, test, vi } from "vitest";
import { ClusterConfig, langGraphFetch } from "../../../../adapters/cluster/mod.ts";
import { Annotation, type Saver, START, StateGraph } from "../../../../src/mod.ts";
import { encrypted, KeyRing } from "../../../../src/storage/savers.ts";
import { refusingAddress } from "../../../support/network/unreachable.ts";
import { harness as postgres } from "../../conformance/postgres.ts";
import { harness as redis } from "../../conformance/redis.ts";
import { harness as s3 } from "../../conformance/s3.ts";
import { harness as sqlite } from "../../conformance/sqlite.ts";
import { connect } from "../test-cluster.ts";

const keys = KeyRing.parse(`k:${btoa("k".repeat(32))}`);
const graph = new StateGraph({ text: Annotation<string>() })
  .addNode("work", () => ({}))
  .addEdge(START, "work")
  .compile({ name: "g" });
const signIn = () => new Auth().authenticate(({ headers }) => ({ identity: headers.get("x-user")!, permissions: [] }));
const isMember = ({ user }: { user: { identity: string } }) => ({ members: { $contains: user.identity } });
const memberAuth = signIn().on("*", isMember).on("store", isMember);

function startReplica(saver: Saver, user: string, auth = memberAuth) {
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [refusingAddress] });
  onTestFinished(() => cluster.close());
  const coordinator = cluster.coordinator(saver);
  const handler = langGraphFetch(coordinator, { graphs: [graph], basePath: "/api", auth, memoryScope: "tenant" });
  return connect("http://localhost/api", (url, init) => handler(new Request(url, init))).client({ "x-user": user });
}

async function seed(harness: typeof sqlite) {
  const context = await harness.create();
  onTestFinished(() => context.dispose());
  const saver = encrypted(await context.open(), { keys });
  for (const name of ["ada", "bob"]) {
    const { assistants, crons, runs, store, threads } = startReplica(saver, name);
    const metadata = { members: [name], text: `of-${name}` };
    await assistants.create({ assistantId: name, graphId: "g", metadata });
    await crons.create("g", { metadata, schedule: "0 0 1 1 *" });
    await store.putItem(["notes"], name, metadata);
    await threads.create({ threadId: name, metadata });
    await runs.create(name, "g", { input: { text: metadata.text }, afterSeconds: 3_600 });
  }
  return saver;
}

/** Returns a function that lists whose documents have been loaded. */
function watchReads(saver: Saver): () => Promise<string[]> {
  const [gets, lists] = [vi.spyOn(saver, "getDocument"), vi.spyOn(saver, "listDocuments")];
  return async () => {
    // The scheduler reads all schedules in the background.
    const listed = lists.mock.results.filter((_, at) => lists.mock.calls[at]![0].prefix !== "schedule/");
    const documents = await Promise.all([...gets.mock.results, ...listed].map(({ value }) => value));
    const text = documents.flat().map((document) => new TextDecoder().decode(document?.value));
    return [...new Set(text.join().match(/of-(ada|bob)/g))];
  };
}

test.each([sqlite, postgres, redis, s3])("$name loads only the user's records", async (harness) => {
  const saver = await seed(harness);
  const loaded = watchReads(saver);
  const { assistants, crons, runs, store, threads } = startReplica(saver, "bob");
  expect(await assistants.search()).toHaveLength(1);
  expect(await crons.count()).toBe(1);
  expect(await threads.search({ sortBy: "updated_at" })).toHaveLength(1);
  expect((await store.searchItems(["notes"])).items).toHaveLength(1);
  expect(await store.listNamespaces()).toEqual({ namespaces: [["notes"]] });
  for (const request of [
    () => assistants.get("ada"),
    () => runs.create("bob", "ada"),
    () => store.getItem(["notes"], "ada"),
    () => store.putItem(["notes"], "ada", { members: ["bob"] }),
    () => store.deleteItem(["notes"], "ada"),
  ])
    await expect(request()).rejects.toMatchObject({ status: 404 });
  expect(await loaded()).toEqual(["of-bob"]);
});

test("handlers for single threads also keep other users' crons and delayed runs unread", async () => {
  const saver = await seed(sqlite);
  const loaded = watchReads(saver);
  const { crons, runs } = startReplica(saver, "bob", signIn().on(["threads:read", "threads:update"], isMember));
  expect(await crons.count()).toBe(1);
  await runs.cancelMany({ status: "all" });
  expect(await runs.list("bob")).toMatchObject([{ status: "interrupted" }]);
  expect(await loaded()).toEqual(["of-bob"]);
});
