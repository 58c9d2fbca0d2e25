/** The browser's side of `chatHandler` and `turnHandler`. */

export { approvalsAreAnswered } from "./approvals-are-answered.ts";
export { type ConnectChatOptions, connectChat } from "./connect-chat.ts";
export { type ReconnectingFetchOptions, reconnectingFetch } from "./reconnecting-fetch.ts";
export type { ChatSyncState } from "./sync-tracker.ts";
export { type TurnFetch, turnFetch } from "./turn-fetch.ts";
export type { ConnectableChat } from "./watch-history.ts";
