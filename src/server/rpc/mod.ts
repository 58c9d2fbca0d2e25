/**
 * `agentmatic/rpc`: the generated descriptors of `RunService` and `WorkerService`, with their messages and enums. It imports only
 * `@bufbuild/protobuf`, so a page can bundle it and pass a service to `createClient` of `@connectrpc/connect`.
 */
export * from "./gen/agentmatic/v1/run_pb.ts";
export * from "./gen/agentmatic/v1/service_pb.ts";
export * from "./gen/agentmatic/v1/worker_pb.ts";
