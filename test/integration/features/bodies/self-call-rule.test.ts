// @isolate patches the process's HTTP clients
import { channel } from "node:diagnostics_channel";
import { EventEmitter, once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { afterAll, expect, test, vi } from "vitest";
import { enableSelfCalls } from "../../../../adapters/host/network/self-calls.ts";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import { callingRuleHeader } from "../../../../src/run/auth/calling-run.ts";

const server = createServer((request, response) => response.end(request.headers[callingRuleHeader]));
await once(server.listen(0, "127.0.0.1"), "listening");
const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
const undiciFetch = fetch;
vi.stubEnv("LANGGRAPH_API_URL", url).stubEnv("AGENTMATIC_OUTBOUND_GUARD", "off");
enableSelfCalls({ isLocalWorker: false });
afterAll(() => server[Symbol.asyncDispose]());

test("a node's request to its own server carries the rule once, also if it bypasses the global fetch", async () => {
  const graph = new StateGraph({ rules: Annotation<string[]>() })
    .addNode("call", async () => ({
      rules: await Promise.all([fetch, undiciFetch].map(async (send) => (await send(url)).text())),
    }))
    .addEdge(START, "call")
    .compile({ name: "g", region: "eu-west-1" });
  expect(await graph.invoke({}, { residency: "eu-west-1" })).toEqual({ rules: ["eu-west-1", "eu-west-1"] });
  expect(await graph.invoke({})).toEqual({ rules: ["", ""] });
});

test("a request that waits in a shared undici pool carries the rule of its own run", async () => {
  // Node exposes its copy of undici only through the default dispatcher, which the first request creates.
  await (await fetch(url)).text();
  const Agent = Reflect.get(globalThis, Symbol.for("undici.globalDispatcher.1")).constructor;
  const dispatcher = new Agent({ connections: 2 });
  const rules = ["eu-west-1", "", "eu-west-1,eu-west-2", "", "eu-west-1"];
  const allStarted = Promise.withResolvers<void>();
  let started = 0;
  const graph = new StateGraph({ rule: Annotation<string>() })
    .addNode("call", async () => {
      if (++started === rules.length) allStarted.resolve();
      await allStarted.promise;
      return { rule: await (await undiciFetch(url, { dispatcher } as RequestInit)).text() };
    })
    .addEdge(START, "call")
    .compile({ name: "g", region: "eu-west-1" });
  const results = await Promise.all(rules.map((rule) => graph.invoke({}, rule ? { residency: rule.split(",") } : {})));
  await dispatcher.close();
  expect(results.map(({ rule }) => rule)).toEqual(rules);
});

test("an application's emitter keeps methods that are named like undici's", () => {
  class Bus extends EventEmitter {
    dispatch(...args: unknown[]) {
      return args;
    }
    compose(...args: unknown[]) {
      return args;
    }
    close() {}
    destroy() {}
  }
  expect(new Bus().dispatch(1, 2, 3)).toEqual([1, 2, 3]);
  expect(new Bus().compose(1, 2)).toEqual([1, 2]);
});

test("a request from an unrecognized copy of undici causes one warning", async () => {
  using emitWarning = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
  const announce = () => channel("undici:request:create").publish({ request: { origin: url, headers: [] } });
  await new StateGraph({ rule: Annotation<string>() })
    .addNode("call", async () => ({ rule: await (await undiciFetch(url)).text() }))
    .addEdge(START, "call")
    .compile({ name: "g", region: "eu-west-1" })
    .invoke({}, { residency: "eu" });
  expect(emitWarning).not.toHaveBeenCalled();
  announce();
  announce();
  expect(emitWarning).toHaveBeenCalledOnce();
});
