/** The browser's side of `chatHandler`. */
export { type ReconnectingFetchOptions, reconnectingFetch } from "./reconnecting-fetch.ts";
