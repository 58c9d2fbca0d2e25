// @isolate patches the process's HTTP clients
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect, test, vi } from "vitest";
import { enableSelfCalls } from "../../../adapters/host/network/self-calls.ts";
import { Annotation, START, StateGraph } from "../../../src/mod.ts";
import { callingRuleHeader } from "../../../src/run/auth/calling-run.ts";

test("a node's request to its own server carries the rule once, also if it bypasses the global fetch", async () => {
  await using server = createServer((request, response) => response.end(request.headers[callingRuleHeader]));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const undiciFetch = fetch;
  vi.stubEnv("LANGGRAPH_API_URL", url);
  enableSelfCalls({ isLocalWorker: false });
  const graph = new StateGraph({ rules: Annotation<string[]>() })
    .addNode("call", async () => ({
      rules: await Promise.all([fetch, undiciFetch].map(async (send) => (await send(url)).text())),
    }))
    .addEdge(START, "call")
    .compile({ name: "g", region: "eu-west-1" });
  expect(await graph.invoke({}, { residency: "eu-west-1" })).toEqual({ rules: ["eu-west-1", "eu-west-1"] });
  expect(await graph.invoke({})).toEqual({ rules: ["", ""] });
});
