/** Converts statistics to and from their protobuf message. */
import { create } from "@bufbuild/protobuf";
import type { ErrorCode } from "../../../errors.ts";
import type { LineStats, RunStats } from "../../../run/api/run-stats-api.ts";
import { requireField } from "../conversion/common-proto-messages.ts";
import * as wire from "../gen/agentmatic/v1/service_pb.ts";
import { fieldsOf } from "./timeline-and-graph-conversion.ts";

export function statsToWire({ workflows, failures, lines, ...stats }: RunStats): wire.GetStatsResponse {
  return create(wire.GetStatsResponseSchema, {
    ...stats,
    workflows: workflows.map((workflow) => ({
      ...workflow,
      ends: [...workflow.ends],
      usage: [...(workflow.usage ?? [])],
    })),
    failures: [...failures],
    lines: lines.map((line) => ({ ...line, holders: [...line.holders] })),
  });
}

export function statsFromWire(stats: wire.GetStatsResponse): RunStats {
  return {
    ...fieldsOf(stats),
    workflows: stats.workflows.map(({ counts, ends, oldestQueued, usage, ...workflow }) => ({
      ...fieldsOf(workflow),
      counts: fieldsOf(requireField("workflows.counts", counts)),
      ends: ends.map(fieldsOf),
      ...(usage.length > 0 && { usage: usage.map(fieldsOf) }),
      ...(oldestQueued && { oldestQueued: fieldsOf(oldestQueued) }),
    })),
    failures: stats.failures.map((group) => ({ ...fieldsOf(group), code: group.code as ErrorCode })),
    lines: stats.lines.map((line) => ({ ...fieldsOf(line), kind: line.kind as LineStats["kind"] })),
  };
}
