/**
 * A worker claims and executes the runs dispatched to it and streams their events. All durable state is in the store.
 */
import type { WorkerEndpoint } from "../../run/worker-protocol-types.ts";
import { WorkerApiEndpoint } from "./api/worker-api-endpoint.ts";
import type { WorkerOptions } from "./options.ts";
import { RunExecutionSlots } from "./run-execution-slots.ts";

export type { WorkerOptions } from "./options.ts";

export class Worker extends RunExecutionSlots {
  /** The worker's API, called in-process or served over RPC. */
  readonly endpoint: WorkerEndpoint;

  constructor(options: WorkerOptions) {
    super(options);
    this.endpoint = new WorkerApiEndpoint(this);
  }
}
