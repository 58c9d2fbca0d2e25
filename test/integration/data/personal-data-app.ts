/** An application that stores a different unique string through every entry point and in every collection. */

import * as langgraph from "@langchain/langgraph";
import { Auth } from "@langchain/langgraph-sdk/auth";
import { ClusterConfig, langGraphFetch, runsFetch, tokenAccess } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { Annotation, Command, createReactAgent, entrypoint, type Saver, START, StateGraph } from "../../../src/mod.ts";
import { silentLogger, systemPorts } from "../../../src/ports.ts";
import { chatHandler } from "../../../src/sdk/ai-sdk/mod.ts";
import { durableTurn } from "../../../src/sdk/ai-sdk/turn/mod.ts";
import { copyThread } from "../../../src/storage/transfer/mod.ts";
import { scriptedModel } from "../../../src/testing/mod.ts";
import { createReplica } from "../../support/replica.ts";
import { until } from "../../support/wait.ts";
import { region } from "../compatibility/sample-app.ts";
import { connect, post } from "../langgraph-api/test-cluster.ts";

export interface Person {
  readonly tenant: string;
  readonly user: string;
  /** Starts all of the person's unique strings. */
  readonly tag: string;
}

/** Starts every credential. No export may contain one. */
export const credential = "BEARER-OF";
const userToken = `${credential}-A-USER`;
/** The padding makes a child log store it in documents of its own. */
const ownContext = {
  accessToken: `${credential}-A-TOOL`,
  sent: `Bearer ${credential}-A-CALL`,
  padding: "x".repeat(3_000),
};
/** Nothing marks this value as a credential. */
const employeeContext = { session: `${credential}-AN-EMPLOYEE` };
const yearly = "0 0 1 1 *";
const tokenOf = (tenant: string) => tenant.padEnd(32, "-");

const notes = new StateGraph({
  text: Annotation<string>(),
  remember: Annotation<string>(),
  sleeps: Annotation<boolean>(),
  asks: Annotation<boolean>(),
  delegates: Annotation<boolean>(),
})
  .addNode("work", async ({ remember, sleeps, asks, delegates }, ctx) => {
    if (delegates) await ctx.runChild("notes", {}, { context: { apiKey: `${credential}-A-CHILD` } });
    if (asks) await ctx.interrupt("Go on?");
    if (remember) await ctx.store.put(["notes"], ctx.threadId, { remember });
    if (sleeps) await ctx.sleep(86_400_000);
    return {};
  })
  .addEdge(START, "work");

const hosted = new langgraph.StateGraph(langgraph.Annotation.Root({ text: langgraph.Annotation<string>() }))
  .addNode("draft", ({ text }) => ({ text: text.replace("hosted", "overwritten") }))
  .addNode("discard", () => ({ text: "" }))
  .addEdge(langgraph.START, "draft")
  .addEdge("draft", "discard")
  .compile();

/** Returns the unique strings of each person. Nothing is running afterwards. */
export async function storePersonalData(saver: Saver, people: readonly Person[]): Promise<string[][]> {
  await using stack = new AsyncDisposableStack();
  const local = notes.compile({ name: "notes", checkpointer: saver, region });
  // Only the captured call has this system prompt.
  const prompt = (runId: string) => `SECRET-${runId.split("/")[1]}-END`;
  const assistant = createReactAgent({
    name: "assistant",
    llm: scriptedModel(["ok"]),
    llmRegion: region,
    tools: [],
    prepareStep: (_, { runId }) => ({ system: prompt(runId) }),
  });
  const graphs = [local, assistant, fromLangGraph(hosted, { name: "hosted" })];
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs, region, store: saver, captureModelCalls: true });
  stack.defer(() => worker.close({ drainMs: 0 }));
  const origin = `http://${formatAddress(worker.address)}`;
  const cluster = new ClusterConfig({
    topology: "coordinator-worker",
    region,
    workers: [formatAddress(worker.address)],
    ports: { ...systemPorts, logger: { log: () => {} } },
    // Every delivery fails, so that the webhooks stay in the store.
    webhooks: {
      secret: `whsec_${btoa("s".repeat(32))}`,
      hosts: [formatAddress(worker.address)],
      fetch: async () => new Response(null, { status: 503 }),
    },
  });
  stack.defer(() => cluster.close());
  const coordinator = cluster.coordinator(saver);
  const tenants = [...new Set(people.map(({ tenant }) => tenant))];
  const access = tokenAccess(
    tenants.map((tenant) => ({ subject: tenant, tenant, token: tokenOf(tenant), actions: ["read", "run"] })),
  );
  const auth = new Auth().authenticate((request) => ({
    identity: request.headers.get("x-user")!,
    permissions: [],
    token: userToken,
  }));
  const native = runsFetch(coordinator, { access });
  const compatible = langGraphFetch(coordinator, { graphs, access, auth });

  async function useNativeApi({ tenant, user, tag }: Person, unique: (name: string) => string): Promise<void> {
    const headers = { authorization: `Bearer ${tokenOf(tenant)}` };
    const context = { user, residency: "eu" };
    const send = async (method: string, path: string, body?: object) => {
      const response = await native(
        new Request(origin + path, body ? { ...post(body, headers), method } : { method, headers }),
      );
      if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
    };
    const submit = (runId: string, threadId: string, fields: object) =>
      send("POST", "/runs", { graph: "notes", runId, threadId, context, ...fields });
    const run = async (runId: string, threadId: string, fields: object) => {
      await submit(runId, threadId, fields);
      await send("GET", `/runs/${runId}/result`);
    };
    // A parent whose child is slow pauses. The report of its end then replaces that of the pause, under another key.
    const isTried = async (runId: string) =>
      (await saver.listDocuments({ prefix: "webhook/", limit: 100 })).some(
        ({ key, value }) =>
          key.startsWith(`webhook/${tenant}/${runId}`) && Buffer.from(value).includes("returned HTTP 503"),
      );
    await send("POST", "/threads", { threadId: `${tag}-http`, context, metadata: { title: unique("title") } });
    await run(`${tag}-1`, `${tag}-http`, {
      input: { text: unique("http"), delegates: true },
      metadata: { note: unique("metadata") },
      settings: { context: { note: unique("context"), ...ownContext } },
      webhook: `${origin}/${unique("webhook")}?key=${credential}-A-WEBHOOK`,
    });
    const employee = { context: { user: "employee" }, settings: { context: employeeContext } };
    await run(`${tag}-staff`, `${tag}-http`, { input: { delegates: true }, ...employee });
    await send("POST", `/threads/${tag}-http/fork`, { newThreadId: `${tag}-fork` });
    await send("POST", `/threads/${tag}-http/signals`, { name: "late", payload: unique("signal") });
    await send("POST", `/threads/${tag}-http/signals`, { name: "late", payload: unique("large").padEnd(30_000) });
    await send("POST", `/threads/${tag}-unstarted/signals`, { name: "early", payload: unique("early"), context });
    await submit(`${tag}-2`, `${tag}-asleep`, {
      input: { text: unique("asleep"), sleeps: true },
      webhook: `${origin}/${unique("asleep-webhook")}`,
    });
    await until(async () => (await saver.getRun(`${tenant}/${tag}-2`))?.state.status === "interrupted", {
      what: "the run to sleep",
    });
    const held = {
      graph: "notes",
      threadId: `${tag}-asleep`,
      whenBusy: "hold",
      input: { text: unique("asleep-held") },
    };
    await send("POST", "/runs", { ...held, runId: `${tag}-held`, context });
    await until(async () => (await saver.getRun(`${tenant}/${tag}-held`))?.state.coordinator === "held", {
      what: "the run to be held",
    });
    await run(`${tag}-prompt`, `${tag}-agent`, {
      graph: "assistant",
      input: { messages: [{ role: "user", content: "hi" }] },
    });
    unique("prompt");
    await run(`${tag}-3`, `${tag}-deleted`, { input: { remember: unique("memory-node") } });
    await send("DELETE", `/threads/${tag}-deleted`);
    await send("PUT", "/store/items", {
      namespace: ["users", user],
      key: "profile",
      value: { text: unique("memory-api") },
      context,
    });
    await send("PUT", `/schedules/${tag}`, {
      cron: yearly,
      run: { graph: "notes", input: { text: unique("scheduled") }, context, settings: { context: ownContext } },
    });
    await send("PUT", `/schedules/${tag}-staff`, {
      cron: yearly,
      run: { graph: "notes", threadId: `${tag}-asleep`, ...employee },
    });
    const rpc = { graph: "notes", input: { text: unique("rpc") }, options: { runId: `${tag}-4`, context: { user } } };
    await send("POST", "/agentmatic.v1.RunService/Submit", rpc);
    await send("GET", `/runs/${tag}-4/result`);
    await until(async () => (await isTried(`${tag}-1`)) && isTried(`${tag}-2`), { what: "the webhooks to fail" });
  }

  async function useLangGraphApi({ tenant, user, tag }: Person, unique: (name: string) => string): Promise<void> {
    const client = connect(origin, (url, init) => compatible(new Request(url, init))).client({
      "x-api-key": tokenOf(tenant),
      "x-user": user,
    });
    await client.runs.wait(`${tag}-hosted`, "hosted", { input: { text: unique("hosted") }, ifNotExists: "create" });
    unique("overwritten");
    await client.crons.createForThread(`${tag}-hosted`, "hosted", {
      schedule: yearly,
      enabled: false,
      input: { text: unique("disabled-cron") },
    });
    await client.threads.create({ threadId: `${tag}-later`, metadata: { title: unique("scheduled-title") } });
    await client.runs.create(`${tag}-later`, "hosted", {
      input: { text: unique("scheduled-run") },
      afterSeconds: 86_400,
    });
    await client.crons.createForThread(`${tag}-later`, "hosted", {
      schedule: yearly,
      input: { text: unique("scheduled-cron") },
      config: { configurable: { token: `${credential}-A-CRON` } },
    });
    await client.assistants.create({
      graphId: "hosted",
      name: unique("memory-assistant"),
      context: { password: `${credential}-AN-ASSISTANT` },
    });
    await client.runs.wait(`${tag}-native`, "notes", { input: { delegates: true }, ifNotExists: "create" });
    await client.store.putItem([tag], "note", { text: unique("memory-langgraph") });
  }

  async function useInProcess({ tenant, user, tag }: Person, unique: (name: string) => string): Promise<void> {
    await local.invoke(
      { text: unique("invoke"), remember: unique("memory-private") },
      { threadId: `${tag}-local`, tenant, user, memoryScope: "user" },
    );
    const childText = unique("child");
    const child = notes.compile({ name: "notes" });
    const parent = entrypoint(
      "parent",
      async (_: unknown, ctx) => void (await ctx.runChild(child, { text: childText })),
    );
    const app = createReplica({ name: tag, graphs: { parent, child }, store: saver, region, logger: silentLogger });
    await app.start();
    // The app leaves a timer for the child. Once the thread has expired, only its prefix names the timer's tenant.
    const threadId = `${tenant}/${tag}-parent`;
    await app.graphs.parent.invoke({}, { threadId, tenant, user }).finally(() => app.close());
    const direct = fromLangGraph(hosted, { name: "hosted", checkpointer: saver, region });
    const configurable = { thread_id: `${tag}-direct`, token: userToken, langgraph_auth_user: { id: userToken } };
    await direct.invoke({ text: "hi" }, { configurable, tenant, user });
    await direct.updateState({ configurable }, { text: unique("direct-update") });
    await local.invoke({ asks: true }, { threadId: `${tag}-asked`, tenant, user });
    await local.invoke(new Command({ resume: true }), {
      threadId: `${tag}-asked`,
      runId: `${tag}-answer`,
      tenant,
      user: unique("approver"),
    });
    await local.updateState({ threadId: `${tag}-local` }, { text: unique("update") });
    await local.signal(`${tag}-local-unstarted`, "early", unique("local-signal"), { tenant, user });
    await copyThread(saver, `${tag}-local`, { threadId: `${tag}-copy` });
    const turn = durableTurn({ name: "turn", checkpointer: saver, region }, (_input: { file: string }) => null);
    await turn({ file: unique("file").padEnd(20_000) }, { threadId: `${tag}-turn`, tenant, user });
    // A page that loads during an answer leaves a marker.
    const onCall = async (): Promise<void> => void (await chat(new Request(`${origin}/chat/${tag}-chat/messages`)));
    const agent = createReactAgent({
      name: "chat",
      llm: scriptedModel([unique("answer")], { onCall }),
      tools: [],
      checkpointer: saver,
    });
    const chat = chatHandler(agent, { authorize: () => ({ tenant, user }) });
    const messages = [{ id: "m1", role: "user", parts: [{ type: "text", text: unique("chat") }] }];
    await (
      await chat(new Request(`${origin}/chat`, post({ id: `${tag}-chat`, messages, trigger: "submit-message" })))
    ).text();
  }

  return await Promise.all(
    people.map(async (person) => {
      const strings: string[] = [];
      const unique = (name: string) => strings[strings.push(`SECRET-${person.tag}-${name}-END`) - 1]!;
      await Promise.all([useNativeApi, useLangGraphApi, useInProcess].map((use) => use(person, unique)));
      return strings.sort();
    }),
  );
}
