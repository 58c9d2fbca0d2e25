/** Graphs that run on both servers. The reference server loads a copy of this file, so it imports only packages. */
import { AIMessage } from "@langchain/core/messages";
import { tool } from "@langchain/core/tools";
import { FakeListChatModel } from "@langchain/core/utils/testing";
import { Annotation, interrupt, MessagesAnnotation, START, StateGraph } from "@langchain/langgraph";
import { ToolNode } from "@langchain/langgraph/prebuilt";

const Log = Annotation.Root({ log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }) });

export const chat: unknown = new StateGraph(MessagesAnnotation)
  .addNode("model", async ({ messages }, config) => {
    config.writer?.({ progress: "thinking" });
    return { messages: [await new FakeListChatModel({ responses: ["Hey"] }).invoke(messages, config)] };
  })
  .addEdge(START, "model")
  .compile();

export const tools: unknown = new StateGraph(MessagesAnnotation)
  .addNode("model", () => ({
    messages: [
      new AIMessage({
        id: "m1",
        content: "",
        tool_calls: [{ type: "tool_call", id: "c1", name: "weather", args: {} }],
      }),
    ],
  }))
  .addNode(
    "tools",
    new ToolNode([tool(() => "sunny", { name: "weather", schema: { type: "object", properties: {} } })]),
  )
  .addEdge(START, "model")
  .addEdge("model", "tools")
  .compile();

const asking = new StateGraph(Log)
  .addNode("draft", () => ({ log: ["draft"] }))
  .addNode("ask", () => ({ log: [`answer: ${interrupt("Send it?")}`] }))
  .addEdge(START, "draft")
  .addEdge("draft", "ask");

export const approval: unknown = asking.compile();

export const nested: unknown = new StateGraph(Log).addNode("inner", asking.compile()).addEdge(START, "inner").compile();

export const failing: unknown = new StateGraph(Log)
  .addNode("fail", () => Promise.reject(new RangeError("out of range")))
  .addEdge(START, "fail")
  .compile();

/** Names the fields of a node's config, two levels deep. */
function listFields(config: object, prefix = ""): string[] {
  const sections = ["configurable", "metadata", "executionInfo", "serverInfo"];
  return Object.entries(config)
    .filter(([, value]) => value !== undefined)
    .flatMap(([name, value]) => (sections.includes(name) ? listFields(value, `${name}.`) : prefix + name))
    .sort();
}

export const settings: unknown = new StateGraph(Log)
  .addNode("read", async (_state, config) => {
    const { configurable = {}, store } = config;
    if (configurable.listFields) return { log: listFields(config) };
    const memories = (await store?.search([]))?.map(({ key }) => key) ?? [];
    return {
      log: [configurable.langgraph_auth_user_id ?? "anonymous", configurable.tone ?? "plain", ...memories],
    };
  })
  .addEdge(START, "read")
  .compile();
