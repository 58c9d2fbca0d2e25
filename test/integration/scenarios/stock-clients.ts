/** The state machines behind the stock chat front ends, without React. Each one asks a question through the given `fetch`. */

import { createRequire } from "node:module";
import { Client, type Message } from "@langchain/langgraph-sdk";
import { MessageTupleManager, StreamManager } from "@langchain/langgraph-sdk/ui";
import { onTestFinished } from "vitest";
import { textOfContent } from "../../../src/storage/checkpoint/langgraph/plain-message-conversion.ts";
import { requirePackages } from "../../support/tools.ts";
import { TestChat } from "../../unit/sdk/ai-sdk/test-chat.ts";
import { userInput, type Wire } from "../langgraph-api/test-cluster.ts";

export interface OpenChat {
  /** The texts of the answers that a user would see. */
  texts(): string[];
  readonly ended: Promise<unknown>;
}

export const graphName = "teller";
export const threadId = "c1";
const apiUrl = "http://localhost/langgraph";
const input = userInput("What do I owe?");
const requireClient = createRequire(requirePackages("langgraph-clients"));

export function clientOptions(send: typeof fetch): ConstructorParameters<typeof Client>[0] {
  return { apiUrl, apiKey: null, callerOptions: { fetch: send, maxRetries: 0 } };
}

export const stockClients = {
  async useChat(send) {
    const chat = await TestChat.load(send, { reconnects: true });
    return { ended: chat.sendMessage({ text: "What do I owe?" }), texts: () => chat.transcript.slice(1) };
  },

  async "useStream v1"(send) {
    const { runs } = new Client(clientOptions(send));
    const manager = new StreamManager<{ messages: Message[] }>(new MessageTupleManager(), { throttle: false });
    const { promise: ended, resolve, reject } = Promise.withResolvers<void>();
    const options: Wire = { input, streamMode: ["messages-tuple", "values"], ifNotExists: "create" };
    void manager.start(async () => runs.stream(threadId, graphName, options) as Wire, {
      getMessages: ({ messages }) => messages,
      setMessages: (_, messages) => ({ messages }),
      initialValues: { messages: [] },
      callbacks: {},
      onSuccess: resolve,
      onError: reject,
    });
    return { ended, texts: () => answersIn(manager.values?.messages ?? []) };
  },

  async "useStream v2"(send) {
    const controller = await openStreamController(send);
    return { ended: controller.submit(input), texts: () => answersIn(controller.rootStore.getSnapshot().messages) };
  },

  /** Awaits each message's text, and lets a later message replace an aborted one. */
  async "thread.messages"(send) {
    const options = { assistantId: graphName, fetch: send, reconnectDelayMs: () => 0 };
    const thread = new Client(clientOptions(send)).threads.stream(threadId, options);
    onTestFinished(() => thread.close());
    let text = "";
    const read = async () => {
      const reads: Promise<void>[] = [];
      for await (const message of thread.messages) reads.push(readMessage(message.text.full));
      await Promise.all(reads);
    };
    const readMessage = async (versions: AsyncIterable<string>) => {
      for await (const version of versions) text = version;
    };
    const started = thread.run.start({ input });
    return { ended: Promise.all([started, read()]), texts: () => [text] };
  },

  async "AG-UI"(send) {
    const { LangGraphAgent } = requireClient("@ag-ui/langgraph");
    const client = new Client(clientOptions(send));
    const agent = new LangGraphAgent({ deploymentUrl: apiUrl, graphId: graphName, threadId, client });
    agent.addMessage({ id: "m1", role: "user", content: "What do I owe?" });
    return { ended: agent.runAgent(), texts: () => answersIn(agent.messages) };
  },
} satisfies Record<string, (send: typeof fetch) => Promise<OpenChat>>;

/** Loads the thread into the state machine of protocol v2's `useStream`. */
export async function openStreamController(send: typeof fetch): Promise<Wire> {
  // `@langchain/react` pins its own version of the SDK.
  const requireSdk = createRequire(requireClient.resolve("@langchain/react"));
  const client = new (requireSdk("@langchain/langgraph-sdk").Client)(clientOptions(send));
  await client.threads.create({ threadId, ifExists: "do_nothing" });
  const { StreamController } = requireSdk("@langchain/langgraph-sdk/stream");
  const reconnects = { maxReconnectAttempts: 1_000, reconnectDelayMs: () => 0 };
  const controller = new StreamController({ assistantId: graphName, client, threadId, fetch: send, ...reconnects });
  onTestFinished(() => controller.dispose());
  await controller.hydrationPromise;
  return controller;
}

export function answersIn(messages: readonly Wire[]): string[] {
  return messages
    .filter(({ type, role }) => type === "ai" || role === "assistant")
    .map(({ content }) => textOfContent(content));
}
