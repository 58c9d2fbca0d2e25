/** Sends requests from an EU run to loopback servers, and asserts which of them arrive. It imports no adapter. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { Agent, type ClientRequest, get, request } from "node:http";
import { get as getSecure } from "node:https";
import { connect } from "node:net";
import process from "node:process";
import { Annotation, type NodeContext, outsideRun, START, StateGraph } from "../../../../src/mod.ts";
import { startRecordingServer } from "../../../support/network/recording-server.ts";

const originalFetch = fetch;
const [eu, otherEu, us, undeclared] = await Promise.all([
  startRecordingServer(),
  startRecordingServer(),
  startRecordingServer(),
  startRecordingServer(),
]);
process.env.AGENTMATIC_REGION = "eu-west-1";
process.env.AGENTMATIC_OUTBOUND_GUARD = "enforce";
process.env.AGENTMATIC_HOST_REGIONS = `${eu.host}=eu,${otherEu.host}=fra,${us.host}=us-east-1`;

async function run<T>(work: (ctx: NodeContext) => Promise<T>, config: object = { residency: "eu" }): Promise<T> {
  let result: T | undefined;
  await new StateGraph({ unused: Annotation() })
    .addNode("work", async (_, ctx) => {
      result = await work(ctx);
      return {};
    })
    .addEdge(START, "work")
    .compile({ name: "g" })
    .invoke({}, config);
  return result!;
}

function completed(sent: ClientRequest): Promise<unknown> {
  return new Promise((resolve, reject) =>
    sent.on("response", (response) => response.resume().on("end", resolve)).on("error", reject),
  );
}

const post = { method: "POST", body: "secret", headers: { authorization: "key", "x-trace": "1" } };
const senders: Record<string, (url: string) => Promise<unknown>> = {
  fetch: (url) => fetch(url, post),
  "fetch of a URL": (url) => fetch(new URL(url), { redirect: "manual" }),
  "fetch of a Request": (url) => fetch(new Request(url, post)),
  redirect: (url) => fetch(`${otherEu.url}/307?to=${url}`, post),
  "second redirect": (url) => fetch(new Request(`${otherEu.url}/308?to=/302?to=${url}`, post)),
  "wrapping client": (url) => fetch(url).catch((cause) => Promise.reject(new Error("Connection error", { cause }))),
  "nested run": (url) => run(() => fetch(url), {}),
  "http.get": (url) => completed(get(url)),
  "http.request": (url) => completed(request(url, { method: "POST", agent: false }).end("secret")),
  createConnection: (url) =>
    completed(get(url, { createConnection: () => connect(Number(new URL(url).port), "127.0.0.1") })),
  proxy: (url) => completed(get(eu.url, { path: url })),
  ...(process.argv[2] === "node" && {
    "original fetch": (url: string) => originalFetch(`${otherEu.url}/307?to=${url}`, post),
  }),
};
const violation = { code: "ResidencyViolation" };
for (const [name, send] of Object.entries(senders)) {
  await run(() => send(eu.url));
  for (const { url } of [us, undeclared])
    await assert.rejects(
      run(() => send(url)),
      violation,
      name,
    );
  assert.equal(eu.requests.splice(0).length, 1, name);
}
await assert.rejects(
  run(() => completed(getSecure(`https://${us.host}`))),
  violation,
);
assert.deepEqual([us.requests, undeclared.requests], [[], []]);

// A node can declare the region of a socket's host, such as its database, but cannot overrule the table.
const openDeclared = (url: string) => (ctx: NodeContext) => {
  ctx.checkRegion("eu", "the database");
  return once(connect(Number(new URL(url).port), "127.0.0.1"), "connect");
};
await run(openDeclared(undeclared.url));
await assert.rejects(run(openDeclared(us.url)), violation);

// An allowed redirect arrives exactly as the runtime itself would send it.
for (const status of [301, 302, 303, 307, 308]) {
  for (const method of ["POST", "PUT"]) {
    const observe = async () => {
      const { url, redirected } = await fetch(
        new Request(`${otherEu.url}/${status}?to=${eu.url}/`, { ...post, method }),
      );
      const { headers, ...received } = eu.requests.pop()!;
      return { url, redirected, ...received, key: headers.authorization, trace: headers["x-trace"] };
    };
    assert.deepEqual(await run(observe), await observe());
  }
}
await assert.rejects(
  run(() => fetch(`${eu.url}/302?to=%23loop`)),
  /20 redirects/,
);
assert.equal(await run(async () => (await fetch("data:,local")).text()), "local");

// Other requests pass, even one that gets its socket from a pool that a guarded run is using.
const agent = new Agent({ maxTotalSockets: 1 });
await run(() => Promise.all([completed(get(eu.url, { agent })), outsideRun(() => completed(get(us.url, { agent })))]));
await Promise.all([
  run(() => fetch(eu.url)),
  fetch(us.url),
  completed(get(us.url)),
  run(() => fetch(us.url), { user: "ada" }),
]);
assert.equal(us.requests.length, 4);
console.log("all checks passed");
process.exit(0);
