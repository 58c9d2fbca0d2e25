/** `agentmatic/transfer`: exports, imports and copies threads with their history. */

export type { ImportedThread, ImportOptions } from "./import/write-thread.ts";
export { copyThread, exportThread, importThread } from "./thread-transfer.ts";
