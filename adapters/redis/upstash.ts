/** `agentmatic/upstash`: the REST-only Redis saver. It imports no socket code, so it runs on edge runtimes. */
export type { Durability } from "./durability-levels.ts";
export { UpstashSaver, type UpstashSaverOptions } from "./upstash-saver.ts";
