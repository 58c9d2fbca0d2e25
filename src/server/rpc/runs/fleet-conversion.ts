/** Converts the status of a coordinator's workers to and from protobuf messages. */

import { create } from "@bufbuild/protobuf";
import type { FleetStatus } from "../../../run/api/runs-api.ts";
import {
  errorFromWire,
  errorToWire,
  requireField,
  workerFromWire,
  workerToWire,
} from "../conversion/common-proto-messages.ts";
import { optionalString } from "../conversion/optional-fields.ts";
import * as wire from "../gen/agentmatic/v1/service_pb.ts";

export function fleetToWire(fleet: FleetStatus): wire.WorkersResponse {
  return create(wire.WorkersResponseSchema, {
    coordinatorId: fleet.coordinatorId,
    consensus: fleet.consensus ?? "",
    clockSkewMs: fleet.clockSkewMs ?? 0,
    leader: fleet.leader ?? "",
    activity: [...(fleet.activity ?? [])],
    queueDepth: fleet.queueDepth,
    workers: fleet.workers.map(({ info, address, healthy, draining, active, permits }) => ({
      worker: workerToWire(info),
      address,
      healthy,
      draining,
      active,
      permits,
    })),
    problems: fleet.problems.map(({ address, error }) => ({ address, error: errorToWire(error) })),
  });
}

export function fleetFromWire(message: wire.WorkersResponse): FleetStatus {
  const { coordinatorId, queueDepth, workers, problems, consensus, leader, clockSkewMs } = message;
  const activity = message.activity.map(({ $typeName: _, ...sample }) => sample);
  return {
    coordinatorId,
    ...optionalString("consensus", consensus),
    ...(clockSkewMs ? { clockSkewMs } : {}),
    ...optionalString("leader", leader),
    ...(activity.length > 0 ? { activity } : {}),
    queueDepth,
    workers: workers.map(({ worker, address, healthy, draining, active, permits }, index) => ({
      info: workerFromWire(`workers[${index}].worker`, worker),
      address,
      healthy,
      draining,
      active,
      permits,
    })),
    problems: problems.map(({ address, error }, index) => ({
      address,
      error: errorFromWire(requireField(`problems[${index}].error`, error)),
    })),
  };
}
