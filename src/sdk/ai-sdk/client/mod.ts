/** The browser's side of `chatHandler` and `turnHandler`. */

export { approvalsAreAnswered } from "./approvals-are-answered.ts";
export { type ConnectableChat, type ConnectChatOptions, connectChat } from "./connect-chat.ts";
export { type ReconnectingFetchOptions, reconnectingFetch } from "./reconnecting-fetch.ts";
export { type TurnFetch, turnFetch } from "./turn-fetch.ts";
