// Unknown options are rejected, because the caller relies on them having an effect.
import { expect, test } from "vitest";
import { z } from "zod";
import { ClusterConfig, jwtAccess, runsFetch, serveRuns } from "../../adapters/cluster/mod.ts";
import { serveWorker } from "../../adapters/node/mod.ts";
import { PostgresSaver } from "../../adapters/postgres/mod.ts";
import { RedisSaver } from "../../adapters/redis/mod.ts";
import { S3Saver } from "../../adapters/s3/mod.ts";
import { SqliteSaver } from "../../adapters/sqlite/mod.ts";
import {
  Agent,
  Annotation,
  createReactAgent,
  createRetrievalAgent,
  createSupervisor,
  entrypoint,
  keywordRetriever,
  MemorySaver,
  mcpTools,
  START,
  StateGraph,
  task,
  tool,
} from "../../src/mod.ts";
import { scriptedModel } from "../../src/testing/mod.ts";

const llm = scriptedModel(["done"], { by: "call" });
const agent = { name: "a", llm };
const inner = createReactAgent({ name: "inner", llm });
const made = { name: "t", description: "d", input: z.object({}), execute: () => "" };
const graph = () => new StateGraph({ a: Annotation<string>() }).addEdge(START, "n");
const node = (options: object) => graph().addNode("n", () => ({}), options);
const compiled = node({}).compile({ name: "g" });
const kept = node({}).compile({ name: "g", checkpointer: new MemorySaver() });
const searching = { ...agent, retriever: keywordRetriever([]) };
const cluster = { topology: "coordinator-worker", workers: ["localhost:1"] } as const;

/** Bypasses type checking, as JavaScript callers and object spreads do. */
const any = (value: object) => value as never;

const refused: Readonly<Record<string, () => unknown>> = {
  'tool "t": needsApproval: is called approval here': () => tool(any({ ...made, needsApproval: true })),
  'tool "t": retryPolicy.retries: is not one of': () => tool(any({ ...made, retryPolicy: { retries: 3 } })),
  "needsApproval: is called approval here": () =>
    mcpTools(any({ listTools: () => [], callTool: () => "" }), any({ needsApproval: true })),
  "prompt: is called system here": () => createReactAgent(any({ ...agent, prompt: "be kind" })),
  "model: is called llm here": () => createReactAgent(any({ name: "a", model: llm })),
  "checkpointSaver: is called checkpointer here": () =>
    createReactAgent(any({ ...agent, checkpointSaver: new MemorySaver() })),
  "responseFormat: is called output here": () => createReactAgent(any({ ...agent, responseFormat: z.object({}) })),
  "budget.maxTokens: is not one of the supported options: tokens, cost": () =>
    Agent.builder("a").budget(any({ maxTokens: 5 })),
  "budget.token: is not one of the supported options: tokens, cost": () =>
    inner.invoke({ messages: { role: "user", content: "hi" } }, { budget: any({ token: 5 }) }),
  "price.cachedInput: is not one of": () =>
    createReactAgent({ ...agent, price: any({ inputPerMillion: 1, outputPerMillion: 1, cachedInput: 0 }) }),
  "rateLimit.maxRetries: is not one of": () => createReactAgent({ ...agent, rateLimit: any({ maxRetries: 1 }) }),
  "sharedLimit.requests.perSecond: is not one of": () =>
    createReactAgent({ ...agent, sharedLimit: { name: "l", requests: any({ perMinute: 1, perSecond: 1 }) } }),
  "stateModifier: is called system here": () =>
    createSupervisor(any({ ...agent, agents: [inner], stateModifier: "be kind" })),
  "rounds: is not one of": () => createSupervisor(any({ ...agent, agents: [inner], rounds: 1 })),
  "top: is not one of": () => createRetrievalAgent(any({ ...searching, top: 1 })),
  "retrieval.regions: is not one of": () => createRetrievalAgent({ ...searching, retrieval: any({ regions: "eu" }) }),
  "maxStep: is not one of": () => node({}).compile(any({ maxStep: 3 })),
  "interruptbefore: is not one of": () => compiled.invoke({ a: "" }, any({ interruptbefore: ["n"] })),
  "checkpointDuring: is called durability here": () =>
    kept.invoke({ a: "" }, any({ threadId: "t", checkpointDuring: false })),
  "streammode: is not one of": () => compiled.stream({ a: "" }, any({ streammode: "values" })).next(),
  'node "n": retry: is not one of': () => node({ retry: { maxAttempts: 3 } }),
  'node "n": timeout.timeoutMs: is not one of': () => node({ timeout: { timeoutMs: 5 } }),
  'node "n": circuitBreaker.threshold: is not one of': () => node({ circuitBreaker: { service: "s", threshold: 2 } }),
  'node "n": cachePolicy.ttlMs: is not one of': () => node({ cachePolicy: { ttlMs: 2 } }),
  'node "*": retries: is not one of': () => graph().setNodeDefaults(any({ retries: 2 })),
  'node "e": checkpointSaver: is not one of': () => entrypoint(any({ name: "e", checkpointSaver: 1 }), () => 1),
  'task "t": retries: is not one of': () => task(any({ name: "t", retries: 2 }), () => 1),
  "regoin: is not one of": () => new PostgresSaver(any({ url: "postgres://localhost/a", regoin: "eu-west-1" })),
  "filename: is called path here": () => new SqliteSaver(any({ filename: "a.db" })),
  "Bucket: is called bucket here": () => new S3Saver(any({ Bucket: "a" })),
  "password: is not one of": () => new RedisSaver(any({ url: "redis://localhost", password: "secret" })),
  "tokens: is not one of": () => new ClusterConfig(any({ ...cluster, tokens: "secret" })),
  "queue.perKey.concurrent: is not one of": () =>
    new ClusterConfig({ ...cluster, queue: { perKey: any({ concurrent: 1 }) } }),
  "tls.CA: is not one of": () => new ClusterConfig({ ...cluster, tls: any({ CA: "ca.pem" }) }),
  "acces: is not one of": () => serveRuns(any({ listen: "127.0.0.1:0", acces: () => ({}) })),
  "auth: is not one of": () => runsFetch(any({}), any({ auth: () => ({}) })),
  "tenant: is not one of": () => jwtAccess(any({ keys: "http://a/", issuer: "i", audience: "a", tenant: "org" })),
  "authorize: is not one of": () => serveWorker(any({ listen: "127.0.0.1:0", authorize: () => ({}) })),
};

test.for(Object.entries(refused))("%s", async ([message, attempt]) => {
  const thrown = await Promise.resolve()
    .then(attempt)
    .then(
      () => undefined,
      (error: unknown) => error,
    );
  expect(thrown).toMatchObject({ code: expect.stringMatching(/^Invalid(Argument|Graph)$/) });
  expect((thrown as Error).message).toContain(message);
});

test("ignores an unknown option that is undefined", () => {
  expect(() => createReactAgent(any({ ...agent, prompt: undefined }))).not.toThrow();
});
