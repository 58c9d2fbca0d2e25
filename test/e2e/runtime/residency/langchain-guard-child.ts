/** Runs one scenario with LangChain's real clients against a loopback server, and asserts what arrives there. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import process from "node:process";
import { json } from "node:stream/consumers";
import { Annotation, configureOutbound, START, StateGraph } from "../../../../src/mod.ts";

const [scenario, moduleUrl] = process.argv.slice(2) as [keyof typeof scenarios, string];
const received: unknown[] = [];
let answering: Promise<unknown> = Promise.resolve();
const server = createServer(async (request, response) => {
  received.push(((await json(request)) as { input: unknown }).input);
  server.emit("received");
  await answering;
  const embedding = btoa("\0\0\0\0");
  response.writeHead(200, { "content-type": "application/json" }).end(JSON.stringify({ data: [{ embedding }] }));
});
await once(server.listen(0, "127.0.0.1"), "listening");
const host = `127.0.0.1:${(server.address() as AddressInfo).port}`;

async function createEmbeddings(options: object = {}): Promise<{ embedQuery(text: string): Promise<unknown> }> {
  const { OpenAIEmbeddings } = await import(moduleUrl);
  return new OpenAIEmbeddings({ ...options, apiKey: "none", configuration: { baseURL: `http://${host}` } });
}

function run(residency: "eu" | undefined, work: () => Promise<unknown>): Promise<string> {
  return new StateGraph({ unused: Annotation() })
    .addNode("work", () => work().then(() => ({})))
    .addEdge(START, "work")
    .compile({ name: "g", region: "eu-west-1" })
    .invoke({}, { residency })
    .then(
      () => "succeeded",
      (error) => error.code,
    );
}

// Only `queue` turns the guard on.
process.env.AGENTMATIC_OUTBOUND_GUARD = "off";

const scenarios = {
  /** The client sends two calls at once, and queues the rest. */
  async queue() {
    configureOutbound({ guard: "enforce", hosts: { [host]: "us" } });
    const embeddings = await createEmbeddings();
    const embed = (residency: "eu" | undefined, text: string) => run(residency, () => embeddings.embedQuery(text));
    const queued = Promise.withResolvers<void>();
    answering = queued.promise;
    const others = [embed(undefined, "a"), embed(undefined, "a")];
    while (received.length < 2) await once(server, "received");
    const behind = run("eu", () => {
      queued.resolve();
      return embeddings.embedQuery("secret");
    });
    assert.deepEqual(await Promise.all([...others, behind]), ["succeeded", "succeeded", "ResidencyViolation"]);
    const together = await Promise.all([embed("eu", "secret"), embed("eu", "secret"), embed(undefined, "b")]);
    assert.deepEqual(together, ["ResidencyViolation", "ResidencyViolation", "succeeded"]);
    assert.deepEqual(received, ["a", "a", "b"]);
  },

  async "used at start-up"() {
    const original = fetch;
    const embeddings = await createEmbeddings();
    await run(undefined, () => embeddings.embedQuery("manual"));
    assert.equal(fetch, original);
    assert.equal(await run("eu", () => embeddings.embedQuery("secret")), "ResidencyViolation");
    await embeddings.embedQuery("manual");
    assert.deepEqual(received, ["manual", "manual"]);
  },

  async "imported by a node"() {
    const original = fetch;
    assert.equal(await run("eu", async () => {}), "succeeded");
    assert.equal(fetch, original);
    // The first call may precede the check that ends LangChain's retries.
    const work = async () => (await createEmbeddings({ maxRetries: 0 })).embedQuery("secret");
    assert.equal(await run("eu", work), "ResidencyViolation");
    assert.deepEqual(received, []);
  },
};

await scenarios[scenario]();
console.log("all checks passed");
process.exit(0);
