/** The browser's side of `chatHandler`. */

export { approvalsAreAnswered } from "./approvals-are-answered.ts";
export { type ReconnectingFetchOptions, reconnectingFetch } from "./reconnecting-fetch.ts";
