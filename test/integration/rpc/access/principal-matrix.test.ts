/** Every field of `Principal`, over every protocol. A new field does not compile without a check. */
import { createConnectTransport } from "@connectrpc/connect-web";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { ClusterConfig, runsFetch, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { langGraphFetch } from "../../../../adapters/cluster/server/langgraph-fetch-handler.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { toResumeValues } from "../../../../src/engine/records/requests/resume-values.ts";
import {
  Agent,
  AgentmaticError,
  Annotation,
  Command,
  MemorySaver,
  START,
  StateGraph,
  tool,
} from "../../../../src/mod.ts";
import { callingRuleHeader } from "../../../../src/run/auth/calling-run.ts";
import type { Access, Grant } from "../../../../src/run/auth/grant.ts";
import type { Principal } from "../../../../src/run/auth/principal.ts";
import { regionHeader } from "../../../../src/run/residency/cross-zone/redacted-runs-api.ts";
import { keyOf } from "../../../../src/run/run-record.ts";
import { connect, connectGraph } from "../../../../src/sdk/agent/remote/mod.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { runClient } from "../../../../src/server/rpc/runs/client.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { until } from "../../../support/wait.ts";
import { TestChat } from "../../../unit/sdk/ai-sdk/test-chat.ts";

const region = "eu-west-1";
const secret = "confidential";
/** The LangGraph API needs a UUID. */
const defaultThreadId = "0b0e7c3e-3c1a-4d2b-9a55-6f1f4b8f2a10";

type Send = (url: string | URL | Request, init?: RequestInit) => Promise<Response>;

/** Each method rejects if the server refuses the call. */
interface Client {
  /** Starts a run, which asks a question unless `text` is "hang". */
  start(text: string): Promise<unknown>;
  answer(): Promise<unknown>;
  read(): Promise<unknown>;
  /** Starts a run that hangs, and stays connected to it. */
  follow(): Promise<unknown>;
}

const graph = "desk";

async function post(send: Send, url: string, body?: object, accept = "application/json"): Promise<string> {
  const headers = { "content-type": "application/json", accept };
  const response = await send(url, body ? { method: "POST", headers, body: JSON.stringify(body) } : {});
  const text = await response.text();
  if (!response.ok) throw new Error(`${response.status} ${text}`);
  return text;
}

function httpClient(url: string, send: Send, threadId: string): Client {
  const submit = (text: string, accept?: string) =>
    post(send, `${url}/runs`, { graph, threadId, input: { text } }, accept);
  return {
    start: submit,
    answer: () => post(send, `${url}/threads/${threadId}/resume`, { answer: true }),
    read: () => post(send, `${url}/threads/${threadId}/state`),
    follow: () => submit("hang", "text/event-stream"),
  };
}

function rpcClient(url: string, send: Send, threadId: string, isEncoded = false): Client {
  const runs = runClient(createConnectTransport({ baseUrl: url, fetch: send }));
  const start = (text: string) => runs.submit({ graph, threadId, input: { text } });
  const encoded = { kind: "resume", input: encodeValue(toResumeValues(true)) } as const;
  return {
    start,
    answer: () => (isEncoded ? runs.submit({ graph, threadId, encoded }) : runs.resume({ threadId, answer: true })),
    read: () => runs.getState({ threadId }),
    follow: async () => await collect(runs.join((await start("hang")).runId)),
  };
}

function langGraphClient(url: string, send: Send, threadId: string): Client {
  const thread = `${url}/langgraph/threads/${threadId}`;
  const run = (body: object, path = "runs") =>
    post(send, `${thread}/${path}`, { assistant_id: graph, if_not_exists: "create", ...body });
  return {
    start: (text) => run({ input: { text } }),
    answer: () => run({ command: { resume: true } }),
    read: () => post(send, `${thread}/state`),
    follow: () => run({ input: { text: "hang" } }, "runs/stream"),
  };
}

function urlClient(url: string, send: Send, threadId: string): Client {
  const open = () => connectGraph(graph, { url, region, fetch: send });
  const start = async (text: string) => await (await open()).invoke({ text }, { threadId });
  return {
    start,
    answer: async () => await (await open()).invoke(new Command({ resume: true }), { threadId }),
    read: async () => await (await open()).getState({ threadId }),
    follow: () => start("hang"),
  };
}

const protocols = {
  HTTP: httpClient,
  RPC: rpcClient,
  "RPC with encoded runs": (url, send, threadId) => rpcClient(url, send, threadId, true),
  "the LangGraph API": langGraphClient,
  "the URL client": urlClient,
} satisfies Record<string, (url: string, send: Send, threadId: string) => Client>;

interface Route {
  readonly protocol: keyof typeof protocols;
  readonly server: "port" | "fetch";
}

const routes = (Object.keys(protocols) as Route["protocol"][]).flatMap((protocol) =>
  (["port", "fetch"] as const).map((server) => ({ protocol, server })),
);

const desk = new StateGraph({ text: Annotation<string>() }, { input: ["text"], output: ["text"] })
  .addNode("ask", async ({ text }, context) => {
    if (text === "hang") await new Promise((resolve) => context.signal.addEventListener("abort", resolve));
    else context.interrupt("Refund?");
  })
  .addEdge(START, "ask")
  .compile({ name: graph });

const refunds = (["user", "staff"] as const).map((approver) =>
  Agent.builder(`${approver}-refunds`)
    .llm(scriptedModel(({ prompt }) => (prompt.at(-1)!.role === "tool" ? "Done." : toolCall("pay", {}))))
    .tools([
      tool({ name: "pay", description: "Pays.", input: z.object({}), approval: true, approver, execute: () => "paid" }),
    ])
    .build(),
);

interface ServerSettings {
  readonly isOpen?: boolean;
  /** The end user that the LangGraph API's `Auth` authenticates. */
  readonly identity?: string;
}

async function serve({ protocol, server }: Route, { isOpen, identity }: ServerSettings = {}) {
  const saver = Object.assign(new MemorySaver({ region }), { shared: true });
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [desk, ...refunds], store: saver, region });
  onTestFinished(() => worker.close({ drainMs: 0 }));
  const workers = [`127.0.0.1:${worker.address.port}`];
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers, region });
  onTestFinished(() => cluster.close());
  const coordinator = cluster.coordinator(saver);

  const credentials = { grant: {} as Partial<Grant>, isRevoked: false };
  const check: Access = () => {
    if (credentials.isRevoked) throw new AgentmaticError("Unauthenticated", "The token was revoked.");
    return { subject: "back-office", actions: ["read", "run"], ...credentials.grant };
  };
  const access = { access: isOpen ? ("open" as const) : check };
  const auth = identity && { auth: { "~handlerCache": { authenticate: () => ({ identity }) } } as never };
  const langgraph = langGraphFetch(coordinator, { graphs: [desk], basePath: "/langgraph", ...access, ...auth });
  let url = "http://localhost";
  let handle: (request: Request) => Promise<Response> = fetch;
  if (server === "fetch") handle = protocol === "the LangGraph API" ? langgraph : runsFetch(coordinator, access);
  else {
    const port = await serveRuns({
      listen: "127.0.0.1:0",
      coordinator,
      mounts: { "/langgraph": langgraph },
      ...access,
    });
    onTestFinished(() => port.close());
    url = `http://127.0.0.1:${port.address.port}`;
  }

  const sendWith =
    (headers: Record<string, string>): Send =>
    (target, init) => {
      const request = new Request(target, init);
      for (const [name, value] of Object.entries(headers)) request.headers.set(name, value);
      return handle(request);
    };
  const records = async () => (await saver.listRuns({ limit: 10 })).toSorted((a, b) => a.ticket - b.ticket);
  return {
    credentials,
    records,
    urlOptions: { url, region, fetch: sendWith({}) },
    client(grant: Partial<Grant> = {}, headers: Record<string, string> = {}, threadId = defaultThreadId): Client {
      credentials.grant = grant;
      return protocols[protocol](url, sendWith(headers), threadId);
    },
    /** Waits until the last run has this status, and returns it. */
    async lastRun(status: string) {
      await until(async () => (await records()).at(-1)?.state.status === status, { what: `a run that is ${status}` });
      const { spec } = (await records()).at(-1)!;
      return { spec, answer: (await coordinator.runs.get(spec.runId)).answer };
    },
  };
}

const denied = /PermissionDenied|permission|^403/;
const inEu = { regions: expect.arrayContaining([region]) };
const readOrError = (client: Client) => client.read().then(JSON.stringify, String);

const checks: Record<Exclude<keyof Principal, "reauthorize">, (route: Route) => Promise<void>> = {
  async subject(route) {
    const server = await serve(route);
    await server.client({ subject: "shop" }).start(secret);
    await server.lastRun("interrupted");
    await server.client({ subject: "back-office" }).answer();
    expect((await server.lastRun("succeeded")).answer?.subject).toBe("back-office");
  },

  async tenant(route) {
    const server = await serve(route);
    await server.client({ tenant: "acme" }).start(secret);
    const { spec } = await server.lastRun("interrupted");
    expect([spec.tenant, spec.caller, keyOf(spec)]).toEqual(["acme", "acme", "acme"]);
    expect(await readOrError(server.client({ tenant: "acme" }))).toContain(secret);
    expect(String(await readOrError(server.client({ tenant: "birch" })))).not.toContain(secret);
  },

  async user(route) {
    const isLangGraph = route.protocol === "the LangGraph API";
    const server = await serve(route, isLangGraph ? { identity: "ilse" } : {});
    const endUser: Partial<Grant> = { user: "ilse", actions: [], userActions: ["read", "run"] };
    if (route.protocol === "the URL client") {
      await expect(server.client(endUser).start(secret)).rejects.toThrow(/not a thread of/);
      await server.client(endUser, {}, `user:ilse/${graph}:t`).start(secret);
    } else {
      // These protocols do not confine the user of a grant, so the user's own permissions must not count.
      await expect(server.client(endUser).start(secret)).rejects.toThrow(denied);
      if (!isLangGraph) return;
      await server.client().start(secret);
    }
    const { spec } = await server.lastRun("interrupted");
    expect([spec.user, spec.caller, spec.tenant, keyOf(spec)]).toEqual(["ilse", "ilse", "", "ilse"]);
  },

  async onlyPermission(route) {
    const server = await serve(route);
    await server.client().start(secret);
    await server.lastRun("interrupted");
    expect(await readOrError(server.client({ actions: ["read"] }))).toContain(secret);
    await expect(server.client({ actions: ["read"] }).answer()).rejects.toThrow(denied);
    await expect(server.client({ actions: ["run"] }).read()).rejects.toThrow(denied);
    expect(await server.records()).toHaveLength(1);
  },

  async residency(route) {
    const server = await serve(route);
    await expect(server.client({ residency: ["us"] }).start(secret)).rejects.toThrow();
    expect(await server.records()).toEqual([]);
    await server.client({ residency: ["eu"] }).start(secret);
    expect((await server.lastRun("interrupted")).spec.residency).toMatchObject(inEu);
  },

  async callingRule(route) {
    for (const isOpen of [false, true]) {
      const server = await serve(route, { isOpen });
      await server.client({}, { [callingRuleHeader]: "eu" }).start(secret);
      expect((await server.lastRun("interrupted")).spec.residency).toMatchObject(inEu);
    }
  },

  async resolvedRegion(route) {
    const server = await serve(route);
    await server.client({ residency: ["eu"] }).start(secret);
    await server.lastRun("interrupted");
    expect(await readOrError(server.client({}, { [regionHeader]: "eu-central-1" }))).toContain(secret);
    expect(await readOrError(server.client({}, { [regionHeader]: "us-east-1" }))).not.toContain(secret);
  },
};

describe.each(Object.entries(checks))("%s", (_field, check) => {
  test.each(routes)("applies over $protocol on a $server server", check);
});

// One test for all routes, because each must wait for a server's next check of the credentials.
test("reauthorize ends an open call over every protocol, and prints no stack trace", async () => {
  const follow = async (route: Route) => {
    const server = await serve(route);
    const following = server.client().follow().catch(String);
    await server.lastRun("running");
    return { server, following };
  };
  const calls = await Promise.all(routes.map(follow));
  using printed = vi.spyOn(console, "error");
  const revoke = async ({ server, following }: (typeof calls)[number]) => {
    server.credentials.isRevoked = true;
    await following;
    // The run itself hangs, so only the revocation can have ended the call.
    return (await server.records())[0]?.state.status;
  };
  expect(await Promise.all(calls.map(revoke))).toEqual(routes.map(() => "running"));
  expect(printed).not.toHaveBeenCalled();
});

test.each(["user", "staff"])("an approval by %s in a URL client's chat records the subject", async (approver) => {
  const server = await serve({ protocol: "the URL client", server: "fetch" });
  const agent = await connect(`${approver}-refunds`, server.urlOptions);
  const open = (staff: boolean) => TestChat.load(chatHandler(agent, { authorize: () => ({ staff }) }));
  await (await open(false)).sendMessage({ text: "Refund" });
  await server.lastRun("interrupted");
  const chat = await open(approver === "staff");
  const [id] = chat.lastMessage!.parts.flatMap((part) =>
    "approval" in part && part.approval ? [part.approval.id] : [],
  );
  await chat.addToolApprovalResponse({ id: id!, approved: true });
  expect((await server.lastRun("succeeded")).answer?.subject).toBe("back-office");
});
