/** `agentmatic/redis`: Redis 7 and Valkey without modules, over TCP or over Upstash's REST. */
export type { Durability } from "./durability-levels.ts";
export { RedisSaver, type RedisSaverOptions } from "./saver.ts";
