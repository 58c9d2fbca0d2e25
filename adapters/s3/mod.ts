/** `agentmatic/s3`: stores runs and checkpoints in an S3-compatible bucket. */
export type { Repaired, RepairRequest } from "./operations/repair-after-crash.ts";
export type { S3SaverOptions } from "./options.ts";
export { S3Saver } from "./saver.ts";
