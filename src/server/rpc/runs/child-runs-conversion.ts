/** Converts a page of child runs to and from its protobuf message. */
import { create } from "@bufbuild/protobuf";
import type { ChildrenPage, ChildView } from "../../../run/api/child-runs-api.ts";
import { requireField } from "../conversion/common-proto-messages.ts";
import * as wire from "../gen/agentmatic/v1/service_pb.ts";
import { runFromWire, runToWire } from "./run-conversion.ts";
import { fieldsOf } from "./timeline-and-graph-conversion.ts";

export function childrenToWire({ counts, children, next = "" }: ChildrenPage): wire.ListChildrenResponse {
  return create(wire.ListChildrenResponseSchema, {
    counts,
    children: children.map((child) => ({ ...child, run: child.run && runToWire(child.run) })),
    next,
  });
}

export function childrenFromWire({ counts, children, next }: wire.ListChildrenResponse): ChildrenPage {
  return {
    counts: fieldsOf(requireField("counts", counts)),
    children: children.map(({ run, status, ...child }) => ({
      ...fieldsOf(child),
      status: status as ChildView["status"],
      ...(run && { run: runFromWire("children.run", run) }),
    })),
    ...(next && { next }),
  };
}
