/** Graphs that call the server that hosts them. */
import { symlinkSync } from "node:fs";
import { join } from "node:path";
import { Client } from "@langchain/langgraph-sdk";
import { expect, it } from "vitest";
import { root } from "../../support/imports.ts";
import { createProject } from "../../support/project.ts";
import { FaultProxy } from "../faults/fault-proxy.ts";
import { startServer } from "./support/processes.ts";

const source = `
  import { once } from "node:events";
  import { request } from "node:http";
  import { json } from "node:stream/consumers";
  import { createRequire } from "node:module";
  import { Annotation, InMemoryStore, StateGraph } from "@langchain/langgraph";
  import { Client } from "@langchain/langgraph-sdk";
  import { Auth } from "@langchain/langgraph-sdk/auth";

  export const auth = new Auth()
    .authenticate(({ headers }) => ({ identity: headers.get("x-user") ?? headers.get("x-api-key")?.replace(/-+$/, ""), permissions: [] }))
    .on("threads", ({ user, value }) => {
      if (value.metadata) value.metadata.owner = user.identity;
      return { owner: user.identity };
    });
  const single = (node, options) =>
    new StateGraph(Annotation.Root({ out: Annotation() })).addNode("n", node).addEdge("__start__", "n").compile(options);

  export const child = (_, { accessContext }) => single(async (_, { configurable, metadata, store }) => {
    await store.put(["notes"], "k", { accessContext });
    const run = globalThis[Symbol.for("agentmatic.ambient-run")].getStore();
    const { tenant } = await run.resolveOwner();
    return { out: { owner: tenant || configurable.user_id, rule: run.residency?.regions[0] ?? null, attempt: metadata.run_attempt } };
  }, { store: new InMemoryStore() });

  // One queue for all users, in which each request starts from the end of another.
  const shared = new Client({ callerOptions: { maxConcurrency: 1, maxRetries: 0 } });
  const { PORT, LANGGRAPH_API_URL } = process.env;
  if (shared.threads.apiUrl !== LANGGRAPH_API_URL) throw new Error("new Client() does not point at this server.");
  export const parent = single(async (_, { configurable: { thread_id } }) => {
    const [one, other] = await Promise.all([shared.threads.getState(thread_id), shared.threads.getState(thread_id)]);
    if (one === other) throw new Error("Two reads shared a response.");
    await new Client({ apiUrl: "http://localhost:" + PORT }).threads.update(thread_id, { metadata: { title: "Tea" } });
    const otherCopy = createRequire(import.meta.url)("@langchain/langgraph-sdk/client");
    for (const read of ["getState", "getHistory"]) {
      const refusal = await new otherCopy.Client().threads[read](thread_id).catch((error) => error);
      if (!refusal.message?.includes("isUnshared")) throw new Error("A read that may be shared acted as the user.");
      await new otherCopy.Client({ onRequest: (_, init) => ({ ...init, isUnshared: true }) }).threads[read](thread_id);
    }
    const children = [];
    for (let count = 0; count < 2; count++) children.push((await shared.runs.wait(null, "child", { input: {} })).out);
    const plain = await fetch(LANGGRAPH_API_URL + "/threads/unknown");
    return { out: { children, plain: plain.status, hasKey: "AGENTMATIC_SELF_KEY" in process.env } };
  });

  export const delegate = single(() => new Client({ defaultHeaders: { "x-user": "eve" } }).runs.wait(null, "child", { input: {} }));

  export const unsigned = single(async ({ out: { apiKey, publicUrl } }) => {
    const init = { method: "POST", headers: { authorization: "Bearer " + apiKey, "content-type": "application/json" } };
    const sent = request(LANGGRAPH_API_URL + "/runs/wait", init).end(JSON.stringify({ assistant_id: "child", input: {} }));
    const http = await json((await once(sent, "response"))[0]);
    const sdk = await new Client({ apiUrl: publicUrl, apiKey }).runs.wait(null, "child", { input: {} });
    const body = JSON.stringify({ graph: "child", input: {} });
    const runsUrl = new URL("/runs", LANGGRAPH_API_URL);
    const { runId } = await (await fetch(runsUrl, { ...init, body })).json();
    const native = await (await fetch(runsUrl + "/" + runId + "/result", { headers: init.headers })).json();
    return { out: [http.out, sdk.out, native.output.out] };
  });`;

const keyOf = (name: string) => name.padEnd(40, "-");

it.each([
  ["users", { auth: { path: "./graphs.mjs:auth" } }, ["--langgraph-listen", "127.0.0.1:0"], undefined],
  ["tenants", {}, ["--tokens", "tokens", "--store", "sqlite:./runs.db?region=eu-west-1"], "eu"],
])(
  "acts for the calling run's owner, between %s",
  async (_, config, flags, adasRule) => {
    const graphs = Object.fromEntries(
      ["parent", "child", "delegate", "unsigned"].map((name) => [name, `./graphs.mjs:${name}`]),
    );
    const cwd = createProject({
      "graphs.mjs": source,
      "langgraph.json": JSON.stringify({ graphs, ...config }),
      tokens: `ada ${keyOf("ada")} read,run ada eu\nbob ${keyOf("bob")} read,run bob`,
    });
    symlinkSync(join(root, "node_modules"), join(cwd, "node_modules"));
    const args = ["serve", "--workers", "1", "--region", "eu-west-1", ...flags];
    // Only the proxy is called by that name.
    const server = await startServer(cwd, args, { AGENTMATIC_HOST_REGIONS: "localhost=eu" });
    await using child = server.child;
    const apiUrl = flags.includes("--langgraph-listen") ? (await child.line(/at the root: (\S+)/))[1]! : server.apiUrl;
    const turn = async (owner: string, rule?: string) => {
      const client = new Client({ apiUrl, apiKey: keyOf(owner) });
      const { thread_id } = await client.threads.create();
      const seen = { owner, attempt: 1, rule: rule ?? null };
      const result = (await client.runs.wait(thread_id, "parent", { input: {} })) as object;
      expect(result).toEqual({ out: { children: [seen, seen], plain: 401, hasKey: false } });
      expect((await client.threads.get(thread_id)).metadata).toMatchObject({ title: "Tea" });
      expect((await client.store.getItem(["notes"], "k"))?.value).toEqual({ accessContext: "threads.create_run" });
    };
    await Promise.all([turn("ada", adasRule), turn("bob")]);

    const { runs } = new Client({ apiUrl, apiKey: keyOf("ada") });
    if (!adasRule)
      return expect(await runs.wait(null, "delegate", { input: {} })).toMatchObject({ out: { owner: "eve" } });
    // Bob's token has no rule, and the worker does not know that the proxy's port leads to its own server.
    await using proxy = await FaultProxy.to(Number(new URL(apiUrl).port));
    const out = { apiKey: keyOf("bob"), publicUrl: `http://localhost:${proxy.port}/langgraph` };
    const ruled = { owner: "bob", rule: adasRule };
    expect(await runs.wait(null, "unsigned", { input: { out } })).toMatchObject({ out: [ruled, ruled, ruled] });
  },
  240_000,
);
