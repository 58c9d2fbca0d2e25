/** A globally installed worker runs graphs that import the project's own copy of the package. */
import { expect, test } from "vitest";
import { messagesReducer } from "../../../src/engine/graph/state/messages-channel.ts";
import { ephemeral } from "../../../src/engine/graph/state/specialized-channels.ts";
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
