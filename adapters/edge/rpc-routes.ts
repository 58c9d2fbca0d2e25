/** What an edge worker loads to serve Connect and gRPC-web. One module makes it one chunk in an application's bundle. */
export { rpcFetch } from "../../src/server/rpc/fetch-handler.ts";
export { runRoutes } from "../../src/server/rpc/runs/routes.ts";
export { workerRoutes } from "../../src/server/rpc/worker/routes.ts";
