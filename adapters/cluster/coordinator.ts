import { BaseCoordinator, type BaseCoordinatorOptions } from "./base-coordinator.ts";
import { resolvePorts } from "./cluster-options.ts";
import { createDialer } from "./transport/worker-dialer.ts";

/** Dispatches runs to workers over the network, and has `runs`, `connect()`, `startBackgroundJobs()` and `close()`. */
export class Coordinator extends BaseCoordinator {
  constructor(options: BaseCoordinatorOptions) {
    const { transport = "grpc", tls, token, attested = false } = options.config.options;
    const { logger } = resolvePorts(options.config.options);
    super(
      options,
      typeof transport === "string" ? createDialer({ transport, tls, token, attested, logger }) : transport,
    );
  }
}
