import { Auth } from "@langchain/langgraph-sdk/auth";
import { expect, it, onTestFinished } from "vitest";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import { startCluster } from "../test-cluster.ts";

const auth = new Auth().authenticate(({ headers }) => ({
  identity: "ilse",
  permissions: [],
  residency: headers.get("x-residency"),
}));
const graph = new StateGraph({ rule: Annotation<string>() })
  .addNode("report", (_, { residency }) => ({ rule: `rule: ${residency?.regions[0]}` }))
  .addEdge(START, "report")
  .compile({ name: "report" });

it("applies the residency that authenticate returns, within the server's default", async () => {
  const cluster = await startCluster([graph]);
  onTestFinished(() => cluster.close());
  const [open, pinned] = [cluster.replica({ auth }), cluster.replica({ auth }, { residency: "eu" })];
  const run = (api: typeof open, residency?: string, threadId: string | null = null) =>
    api.client(residency ? { "x-residency": residency } : {}).runs.wait(threadId as string, "report", { input: {} });
  expect(await run(open)).toEqual({ rule: "rule: undefined" });
  for (const unknown of ["Student hall 4", "DE", "Europe", "euu", "eu_west_1", "swedencentrl", "ap-south-1"])
    await expect(run(open, unknown)).rejects.toThrow("AGENTMATIC_ZONES");
  expect(await run(pinned)).toEqual({ rule: "rule: eu" });
  expect(await run(pinned, "eu-west-1,us")).toEqual({ rule: "rule: eu-west-1" });
  await expect(run(open, "us")).rejects.toThrow("residency");

  const { thread_id } = await open.client().threads.create();
  expect(await run(open, "eu", thread_id)).toEqual({ rule: "rule: eu" });
  await expect(open.client({ "x-residency": "us" }).threads.getState(thread_id)).rejects.toThrow("residency");
});
