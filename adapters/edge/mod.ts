/** agentmatic on edge runtimes and in browsers: nothing here needs a socket, a disk or a process. */

export { parseTokens, type Token as AccessToken, tokenAccess } from "../../src/run/auth/bearer-tokens.ts";
export type { Access, Action, Grant } from "../../src/run/auth/grant.ts";
export type { Token } from "../host/auth/client-bearer-interceptor.ts";
export { type JwtOptions, jwtAccess } from "../host/auth/jwt.ts";
export { type EdgeContext, type EdgeWorker, edgeWorker } from "./edge-worker.ts";
export { connectRuns, type FetchOptions, overFetch } from "./fetch-rpc-clients.ts";
export type { EdgeChatOptions, EdgeWorkerOptions } from "./options.ts";
export type { RequestScopeOptions } from "./request-scoped-cluster.ts";
