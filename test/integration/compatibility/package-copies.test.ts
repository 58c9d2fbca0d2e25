// @vitest-loader It gets a second copy of the package from Node's loader.
/** A globally installed worker runs graphs that import the project's own copy of the package. */
import { expect, test } from "vitest";
import { messagesReducer } from "../../../src/engine/graph/state/messages-channel.ts";
import { ephemeral } from "../../../src/engine/graph/state/specialized-channels.ts";
import { Command, MemorySaver, repeatable, workflow } from "../../../src/mod.ts";
import { root } from "../../support/imports.ts";
import { loadPublicApi } from "./checkout.ts";

const api = await loadPublicApi(root);

test("resets a channel that was defined by another copy of the package", async () => {
  expect(ephemeral).not.toBe(api.ephemeral);
  const graph = new api.StateGraph({ hint: ephemeral<string>() })
    .addNode("read", () => ({}))
    .addEdge(api.START, "read")
    .compile({ checkpointer: new api.MemorySaver() });
  expect(await graph.invoke({ hint: "once" }, { threadId: "t" })).toEqual({});
});

test("assigns message IDs in a channel that was defined by another copy of the package", async () => {
  const messages = api.Annotation<readonly { id?: string }[]>({ reducer: messagesReducer, default: () => [] });
  const graph = new api.StateGraph({ messages })
    .addNode("reply", () => ({ messages: [{}] }))
    .addEdge(api.START, "reply")
    .compile();
  expect(await graph.invoke({})).toEqual({ messages: [{ id: expect.any(String) }] });
});

test("gives the bodies of both copies their values, with one set of patches", async () => {
  const patches: unknown[][] = [];
  for (const copy of [api, { workflow, MemorySaver, Command }, api] as (typeof api)[]) {
    const [own, real] = [new Set<string>(), new Set<number>()];
    const flow = copy.workflow({ name: "flow", checkpointer: new copy.MemorySaver() }, (_: string, ctx) => {
      own.add([Date.now(), Math.random(), crypto.randomUUID()].join());
      real.add(repeatable(Math.random)).add(api.repeatable(Math.random));
      return ctx.interrupt("ok?");
    });
    await flow.invoke("", { threadId: "t" });
    await flow.invoke(new copy.Command({ resume: "yes" }), { threadId: "t" });
    expect([own.size, real.size]).toEqual([1, 4]);
    patches.push([Math.random, fetch, Object.getOwnPropertyDescriptor(globalThis, "Date")]);
  }
  expect(patches).toEqual([patches[0], patches[0], patches[0]]);
});
