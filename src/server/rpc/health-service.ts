/** Implements `grpc.health.v1` for Kubernetes probes, load balancers and gRPC clients. */
import { Code, ConnectError, type ConnectRouter, type ServiceImpl } from "@connectrpc/connect";
import { abortError, toConnectError } from "./conversion/errors.ts";
import { Health, HealthCheckResponse_ServingStatus as Status } from "./gen/grpc/health/v1/health_pb.ts";

export interface Readiness {
  /** Returns true while the server accepts calls. */
  ready(): boolean;
  /** Calls `listener` whenever readiness may have changed. Returns a function that unsubscribes. */
  onChange(listener: () => void): () => void;
}

export const alwaysReady: Readiness = { ready: () => true, onChange: () => () => {} };

/** Reports the health of the whole server (service "") and of each service registered on `router`. */
export function healthRoutes(router: ConnectRouter, readiness: Readiness): void {
  const statusOf = (service: string): Status => {
    const isServed = service === "" || router.handlers.some((handler) => handler.service.typeName === service);
    if (!isServed) return Status.SERVICE_UNKNOWN;
    return readiness.ready() ? Status.SERVING : Status.NOT_SERVING;
  };
  const health: ServiceImpl<typeof Health> = {
    check({ service }) {
      const status = statusOf(service);
      if (status === Status.SERVICE_UNKNOWN) throw new ConnectError(`Unknown service "${service}".`, Code.NotFound);
      return { status };
    },

    async *watch({ service }, { signal }) {
      let changed = Promise.withResolvers<void>();
      const wake = () => changed.resolve();
      const unsubscribe = readiness.onChange(wake);
      signal.addEventListener("abort", wake, { once: true });
      try {
        for (let last: Status | undefined; !signal.aborted; await changed.promise) {
          // The promise is replaced before the status is read, so that no change is missed.
          changed = Promise.withResolvers();
          const status = statusOf(service);
          if (status !== last) yield { status };
          last = status;
        }
        throw toConnectError(abortError(signal.reason));
      } finally {
        unsubscribe();
        signal.removeEventListener("abort", wake);
      }
    },
  };
  router.service(Health, health);
}
