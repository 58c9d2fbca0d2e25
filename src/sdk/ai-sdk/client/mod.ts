/** The browser's side of `chatHandler`. */

export { approvalsAreAnswered } from "./approvals-are-answered.ts";
export { type ConnectableChat, type ConnectChatOptions, connectChat } from "./connect-chat.ts";
export { type ReconnectingFetchOptions, reconnectingFetch } from "./reconnecting-fetch.ts";
