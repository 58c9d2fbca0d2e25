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
const toolOptions = { name: "t", description: "d", input: z.object({}), execute: () => "" };
const graph = () => new StateGraph({ a: Annotation<string>() }).addEdge(START, "n");
const node = (options: object) => graph().addNode("n", () => ({}), options);
const compiled = node({}).compile({ name: "g" });
const withSaver = node({}).compile({ name: "g", checkpointer: new MemorySaver() });
const retrievalOptions = { ...agent, retriever: keywordRetriever([]) };
const cluster = { topology: "coordinator-worker", workers: ["localhost:1"] } as const;

/** Bypasses type checking, as JavaScript callers and object spreads do. */
const untyped = (value: object) => value as never;

/** Each key is the option that the error must name, optionally followed by " -> " and the names that it must suggest. */
const cases: Readonly<Record<string, () => unknown>> = {
  'tool "t": needsApproval -> approval': () => tool(untyped({ ...toolOptions, needsApproval: true })),
  'tool "t": retryPolicy.retries': () => tool(untyped({ ...toolOptions, retryPolicy: { retries: 3 } })),
  "needsApproval -> approval": () =>
    mcpTools(untyped({ listTools: () => [], callTool: () => "" }), untyped({ needsApproval: true })),
  "prompt -> system": () => createReactAgent(untyped({ ...agent, prompt: "be kind" })),
  "model -> llm": () => createReactAgent(untyped({ name: "a", model: llm })),
  "checkpointSaver -> checkpointer": () => createReactAgent(untyped({ ...agent, checkpointSaver: new MemorySaver() })),
  "responseFormat -> output": () => createReactAgent(untyped({ ...agent, responseFormat: z.object({}) })),
  "budget.maxTokens -> tokens, cost": () => Agent.builder("a").budget(untyped({ maxTokens: 5 })),
  "budget.token -> tokens, cost": () =>
    inner.invoke({ messages: { role: "user", content: "hi" } }, { budget: untyped({ token: 5 }) }),
  "price.cachedInput": () =>
    createReactAgent({ ...agent, price: untyped({ inputPerMillion: 1, outputPerMillion: 1, cachedInput: 0 }) }),
  "rateLimit.maxRetries": () => createReactAgent({ ...agent, rateLimit: untyped({ maxRetries: 1 }) }),
  "sharedLimit.requests.perSecond": () =>
    createReactAgent({ ...agent, sharedLimit: { name: "l", requests: untyped({ perMinute: 1, perSecond: 1 }) } }),
  "stateModifier -> system": () => createSupervisor(untyped({ ...agent, agents: [inner], stateModifier: "be kind" })),
  rounds: () => createSupervisor(untyped({ ...agent, agents: [inner], rounds: 1 })),
  top: () => createRetrievalAgent(untyped({ ...retrievalOptions, top: 1 })),
  "retrieval.regions": () => createRetrievalAgent({ ...retrievalOptions, retrieval: untyped({ regions: "eu" }) }),
  maxStep: () => node({}).compile(untyped({ maxStep: 3 })),
  interruptbefore: () => compiled.invoke({ a: "" }, untyped({ interruptbefore: ["n"] })),
  "checkpointDuring -> durability": () =>
    withSaver.invoke({ a: "" }, untyped({ threadId: "t", checkpointDuring: false })),
  streammode: () => compiled.stream({ a: "" }, untyped({ streammode: "values" })).next(),
  'node "n": retry': () => node({ retry: { maxAttempts: 3 } }),
  'node "n": timeout.timeoutMs': () => node({ timeout: { timeoutMs: 5 } }),
  'node "n": circuitBreaker.threshold': () => node({ circuitBreaker: { service: "s", threshold: 2 } }),
  'node "n": cachePolicy.ttlMs': () => node({ cachePolicy: { ttlMs: 2 } }),
  'node "*": retries': () => graph().setNodeDefaults(untyped({ retries: 2 })),
  'workflow "e": checkpointSaver': () => entrypoint(untyped({ name: "e", checkpointSaver: 1 }), () => 1),
  'task "t": retries': () => task(untyped({ name: "t", retries: 2 }), () => 1),
  regoin: () => new PostgresSaver(untyped({ url: "postgres://localhost/a", regoin: "eu-west-1" })),
  "filename -> path": () => new SqliteSaver(untyped({ filename: "a.db" })),
  "Bucket -> bucket": () => new S3Saver(untyped({ Bucket: "a" })),
  password: () => new RedisSaver(untyped({ url: "redis://localhost", password: "secret" })),
  tokens: () => new ClusterConfig(untyped({ ...cluster, tokens: "secret" })),
  "queue.perKey.concurrent": () => new ClusterConfig({ ...cluster, queue: { perKey: untyped({ concurrent: 1 }) } }),
  "tls.CA": () => new ClusterConfig({ ...cluster, tls: untyped({ CA: "ca.pem" }) }),
  acces: () => serveRuns(untyped({ listen: "127.0.0.1:0", acces: () => ({}) })),
  auth: () => runsFetch(untyped({}), untyped({ auth: () => ({}) })),
  tenant: () => jwtAccess(untyped({ keys: "http://a/", issuer: "i", audience: "a", tenant: "org" })),
  authorize: () => serveWorker(untyped({ listen: "127.0.0.1:0", authorize: () => ({}) })),
};

test.for(Object.entries(cases))("rejects %s", async ([label, attempt]) => {
  const thrown = await Promise.resolve()
    .then(attempt)
    .then(
      () => undefined,
      (error: unknown) => error,
    );
  expect(thrown).toMatchObject({ code: expect.stringMatching(/^Invalid(Argument|Graph)$/) });
  const [option, suggestion] = label.split(" -> ");
  const { message } = thrown as Error;
  expect(message).toContain(`${option}: `);
  if (!suggestion) return;
  expect(message).toContain(suggestion);
  // The list of all supported options would also contain a single suggested name.
  if (!suggestion.includes(",")) expect(message).not.toMatch(/\w+, \w+, \w+/);
});

test("ignores an unknown option that is undefined", () => {
  expect(() => createReactAgent(untyped({ ...agent, prompt: undefined }))).not.toThrow();
});
