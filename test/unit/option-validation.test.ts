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

/** Each key is the option that the error must name, optionally followed by " -> " and the names that it must suggest. */
const refused: Readonly<Record<string, () => unknown>> = {
  'tool "t": needsApproval -> approval': () => tool(any({ ...made, needsApproval: true })),
  'tool "t": retryPolicy.retries': () => tool(any({ ...made, retryPolicy: { retries: 3 } })),
  "needsApproval -> approval": () =>
    mcpTools(any({ listTools: () => [], callTool: () => "" }), any({ needsApproval: true })),
  "prompt -> system": () => createReactAgent(any({ ...agent, prompt: "be kind" })),
  "model -> llm": () => createReactAgent(any({ name: "a", model: llm })),
  "checkpointSaver -> checkpointer": () => createReactAgent(any({ ...agent, checkpointSaver: new MemorySaver() })),
  "responseFormat -> output": () => createReactAgent(any({ ...agent, responseFormat: z.object({}) })),
  "budget.maxTokens -> tokens, cost": () => Agent.builder("a").budget(any({ maxTokens: 5 })),
  "budget.token -> tokens, cost": () =>
    inner.invoke({ messages: { role: "user", content: "hi" } }, { budget: any({ token: 5 }) }),
  "price.cachedInput": () =>
    createReactAgent({ ...agent, price: any({ inputPerMillion: 1, outputPerMillion: 1, cachedInput: 0 }) }),
  "rateLimit.maxRetries": () => createReactAgent({ ...agent, rateLimit: any({ maxRetries: 1 }) }),
  "sharedLimit.requests.perSecond": () =>
    createReactAgent({ ...agent, sharedLimit: { name: "l", requests: any({ perMinute: 1, perSecond: 1 }) } }),
  "stateModifier -> system": () => createSupervisor(any({ ...agent, agents: [inner], stateModifier: "be kind" })),
  rounds: () => createSupervisor(any({ ...agent, agents: [inner], rounds: 1 })),
  top: () => createRetrievalAgent(any({ ...searching, top: 1 })),
  "retrieval.regions": () => createRetrievalAgent({ ...searching, retrieval: any({ regions: "eu" }) }),
  maxStep: () => node({}).compile(any({ maxStep: 3 })),
  interruptbefore: () => compiled.invoke({ a: "" }, any({ interruptbefore: ["n"] })),
  "checkpointDuring -> durability": () => kept.invoke({ a: "" }, any({ threadId: "t", checkpointDuring: false })),
  streammode: () => compiled.stream({ a: "" }, any({ streammode: "values" })).next(),
  'node "n": retry': () => node({ retry: { maxAttempts: 3 } }),
  'node "n": timeout.timeoutMs': () => node({ timeout: { timeoutMs: 5 } }),
  'node "n": circuitBreaker.threshold': () => node({ circuitBreaker: { service: "s", threshold: 2 } }),
  'node "n": cachePolicy.ttlMs': () => node({ cachePolicy: { ttlMs: 2 } }),
  'node "*": retries': () => graph().setNodeDefaults(any({ retries: 2 })),
  'node "e": checkpointSaver': () => entrypoint(any({ name: "e", checkpointSaver: 1 }), () => 1),
  'task "t": retries': () => task(any({ name: "t", retries: 2 }), () => 1),
  regoin: () => new PostgresSaver(any({ url: "postgres://localhost/a", regoin: "eu-west-1" })),
  "filename -> path": () => new SqliteSaver(any({ filename: "a.db" })),
  "Bucket -> bucket": () => new S3Saver(any({ Bucket: "a" })),
  password: () => new RedisSaver(any({ url: "redis://localhost", password: "secret" })),
  tokens: () => new ClusterConfig(any({ ...cluster, tokens: "secret" })),
  "queue.perKey.concurrent": () => new ClusterConfig({ ...cluster, queue: { perKey: any({ concurrent: 1 }) } }),
  "tls.CA": () => new ClusterConfig({ ...cluster, tls: any({ CA: "ca.pem" }) }),
  acces: () => serveRuns(any({ listen: "127.0.0.1:0", acces: () => ({}) })),
  auth: () => runsFetch(any({}), any({ auth: () => ({}) })),
  tenant: () => jwtAccess(any({ keys: "http://a/", issuer: "i", audience: "a", tenant: "org" })),
  authorize: () => serveWorker(any({ listen: "127.0.0.1:0", authorize: () => ({}) })),
};

test.for(Object.entries(refused))("rejects %s", async ([label, attempt]) => {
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
  expect(() => createReactAgent(any({ ...agent, prompt: undefined }))).not.toThrow();
});
