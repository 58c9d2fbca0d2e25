/** `agentmatic/postgres`: stores runs and checkpoints in Postgres. */
export type { PostgresSaverOptions } from "./options.ts";
export { PostgresSaver } from "./saver.ts";
