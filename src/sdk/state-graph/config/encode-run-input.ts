/** Encodes a caller's input for the run record. Values of untracked channels are passed separately, in memory. */

import type { Plan } from "../../../engine/graph/execution-plan.ts";
import { omitUntracked } from "../../../engine/records/checkpoints/omit-untracked-channels.ts";
import { encodeRunRequest, type StoredRequest } from "../../../engine/records/requests/encode-run-request.ts";
import { invalid } from "../../../errors.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { RunKind } from "../../../run/run-record.ts";
import type { RunRequest } from "../../../run/runner-interface.ts";
import { decodeValue, encodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";

export type EncodedRunInput = Pick<RunRequest, "kind" | "input" | "whole">;

/**
 * Encodes an input, a resume request or a state update. Throws `InvalidArgument` for an untracked value unless the run
 * executes in this process.
 */
export function encodeRunInput(plan: Plan, kind: RunKind, value: unknown, isInProcess: boolean): EncodedRunInput {
  if (!plan.untracked) return { kind, input: encodeByKind(kind, value) };
  const originals = new Map<string, object>();
  const stored = mapChannelParts(kind, value, (part, field) => {
    const storable = omitUntracked(plan, part);
    if (storable === part) return part;
    if (!isInProcess) {
      const name = plan.untracked!.find((channel) => Object.hasOwn(part as object, channel));
      throw invalid(
        `${field}.${name}`,
        "is untracked, so it is not stored and cannot reach the worker of an app or a cluster; create the value inside a node instead",
      );
    }
    originals.set(field, part as object);
    return storable;
  });
  const input = encodeByKind(kind, stored);
  if (originals.size === 0) return { kind, input };
  // Tracked values are decoded into copies, so that later mutations by the caller do not affect the run.
  const whole = mapChannelParts(kind, decodeValue(input), (part, field) =>
    originals.has(field) ? { ...originals.get(field), ...(part as object) } : part,
  );
  return { kind, input, whole };
}

function encodeByKind(kind: RunKind, value: unknown): Uint8Array {
  if (kind === "input") return encodeValue(value, kind);
  return encodeRunRequest(value as StoredRequest, kind === "update" ? "values" : kind);
}

/** Applies `change` to each part of the input whose keys may be channel names. */
function mapChannelParts(kind: RunKind, value: unknown, change: (part: unknown, field: string) => unknown): unknown {
  if (kind === "input") return change(value, kind);
  const all = { ...(value as { update?: unknown; values?: unknown; goto?: readonly unknown[] }) };
  if (all.update) all.update = change(all.update, "input.update");
  if (all.values) all.values = change(all.values, "values");
  if (all.goto) {
    all.goto = all.goto.map((to, at) => (isObject(to) ? { ...to, args: change(to.args, `goto[${at}].args`) } : to));
  }
  return all;
}
