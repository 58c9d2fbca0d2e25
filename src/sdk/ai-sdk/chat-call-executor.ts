import { systemPorts } from "../../ports.ts";
import type { ConversationSettings } from "../../run/request/run-settings.ts";
import { keepAliveEmptyResponse } from "../../server/http/keep-alive-json-response.ts";
import type { CompiledGraph } from "../state-graph/compiled-graph.ts";
import type { ChatConfig } from "./chat-agent.ts";
import { type ChatCall, readChatClient, readHistoryPage } from "./chat-request.ts";
import { ChatService } from "./chat-service.ts";
import type { ChatSettings } from "./chat-settings.ts";
import { ChatThread } from "./chat-thread.ts";
import { watchParameter } from "./ui-stream/ui-stream-protocol.ts";

/** Answers authorized chat requests next to the store: in an embedded `chatHandler`, or in the server of a remote one. */
export class ChatCallExecutor {
  readonly #chats: ChatService;
  readonly #conversation: ConversationSettings;

  constructor(settings: ChatSettings, onError: ((error: unknown) => unknown) | undefined) {
    const { keepStoppedText, sendSubagents, steering, toolOutput, sendMetadataParts } = settings;
    const chatDetails = { toolResults: toolOutput === "result", steps: Boolean(sendMetadataParts) };
    this.#chats = new ChatService({ ...settings, ...(onError && { onError }) });
    // Text that the page never got must not appear in its history.
    this.#conversation = {
      chat: true,
      ...(keepStoppedText && { keepStoppedText: sendSubagents ? "all" : "root" }),
      ...(steering && { steering }),
      ...((chatDetails.toolResults || chatDetails.steps) && { chatDetails }),
    };
  }

  async execute(graph: CompiledGraph, call: ChatCall, config: ChatConfig & { threadId: string }): Promise<Response> {
    const chats = this.#chats;
    const thread = await ChatThread.open(graph, config.threadId, config, this.#conversation, call);
    const client = readChatClient(call);
    const headers = { "cache-control": "no-store" };
    switch (call.action) {
      case "send":
        return await chats.send(thread, call, client);
      case "messages": {
        const query = new URLSearchParams(call.query);
        const revision = query.get(watchParameter);
        if (revision === null) return Response.json(await chats.history(thread, readHistoryPage(query)), { headers });
        return Response.json({ ...(await chats.watch(thread, revision)), viewer: call.viewer }, { headers });
      }
      case "stream":
        return (await chats.resume(thread, client)) ?? new Response(null, { status: 204, headers });
      case "stop":
        return await keepAliveEmptyResponse(
          chats.stop(thread),
          { headers: new Headers(call.headers) },
          systemPorts.timers,
        );
    }
  }
}
