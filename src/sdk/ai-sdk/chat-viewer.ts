/** Names the user and the thread that a page shows, so that the page keeps each user's unsent messages apart. */
import { AgentmaticError } from "../../errors.ts";
import type { ChatConfig } from "./chat-agent.ts";

/** The page stores the result in the browser, so it is a hash and not the user's ID. */
export async function viewerOf(chatId: string, config: ChatConfig): Promise<string> {
  const { threadId = chatId, tenant, caller, user, staff = false } = config;
  const identity = new TextEncoder().encode(JSON.stringify([threadId, tenant, caller, user, staff]));
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", identity));
  return btoa(String.fromCharCode(...digest));
}

/**
 * Throws `Conflict` unless a resent post comes from the viewer who wrote it. A viewer is derived from the access to the
 * history, for which `authorize` may return other options than for a post.
 */
export async function checkViewer(
  writer: unknown,
  chatId: string,
  config: ChatConfig,
  authorizeHistory: () => Promise<ChatConfig>,
): Promise<void> {
  if (writer === (await viewerOf(chatId, config))) return;
  if (writer === (await viewerOf(chatId, await authorizeHistory()))) return;
  throw new AgentmaticError("Conflict", "Another user wrote this message. Sign in as that user to send it.");
}
