/** Checks that new code can read the input which a run was accepted with. */
import type { Owned } from "../../run/owner.ts";
import { isPlainObject } from "../../run/request/field-validators.ts";
import type { RunSpec } from "../../run/run-record.ts";
import { decodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import { decodeBody } from "../../storage/checkpoint/format/checkpoint-body.ts";
import { decodeChannelValues } from "../../storage/checkpoint/format/decode-channel-values.ts";
import type { Checkpoint } from "../../storage/checkpoint/saver.ts";
import { decodeSettings } from "../../storage/waits/resumes/inherit-options.ts";
import { type Plan, START } from "../graph/execution-plan.ts";
import { isThenable, parseWithSchema } from "../graph/standard-schema.ts";
import { readRunInput } from "../state/accepted-input.ts";
import * as findings from "./findings.ts";

/** For a run that has yet to apply its input, which the new code then parses. */
export async function checkQueuedInput(plan: Plan, spec: RunSpec): Promise<findings.DeployFinding | undefined> {
  const input = decodeValue(spec.input);
  let updates: Awaited<ReturnType<typeof readRunInput>>;
  try {
    updates = await readRunInput(plan, input, decodeSettings(spec));
  } catch {
    return findings.rejectedInput;
  }
  if (!plan.functional) return undefined;
  const value = updates[0]![1];
  const keepsOutput = "acceptedInput" in decodeSettings(spec);
  return (
    checkConcurrencyKey(plan, value, spec) ??
    (keepsOutput ? await checkShape(plan, value, { value: input }) : undefined)
  );
}

/**
 * For a workflow that has stored the old schema's output, which no code parses again.
 *
 * @param writer The run that wrote the checkpoint, if its record still exists.
 */
export async function checkStoredInput(
  plan: Plan,
  checkpoint: Checkpoint,
  writer: RunSpec | undefined,
): Promise<findings.DeployFinding | undefined> {
  const stored = decodeChannelValues(checkpoint)[START];
  const isFirstRound = decodeBody(checkpoint).source === "input";
  const hasRawInput = isFirstRound && writer?.kind === "input";
  const raw = hasRawInput ? { value: decodeValue(writer.input) } : undefined;
  return checkConcurrencyKey(plan, stored, writer ?? {}) ?? (await checkShape(plan, stored, raw));
}

function checkConcurrencyKey(plan: Plan, input: unknown, owner: Owned): findings.DeployFinding | undefined {
  try {
    plan.concurrency?.keyOf?.(input, owner);
    return undefined;
  } catch {
    return findings.failedConcurrencyKey;
  }
}

/** Compares what the function gets with what the new schema would give it. */
async function checkShape(
  plan: Plan,
  stored: unknown,
  raw?: { readonly value: unknown },
): Promise<findings.DeployFinding | undefined> {
  const schema = plan.channels.get(START)?.schema;
  if (!schema) return undefined;
  let parsed: unknown;
  try {
    parsed = parseWithSchema(schema, raw ? raw.value : stored, "input");
    return lacksShapeOf(stored, await parsed) ? findings.changedInput : undefined;
  } catch {
    // A schema may reject its own output, and an asynchronous one may depend on data that has changed since.
    return raw && !isThenable(parsed) ? findings.changedInput : undefined;
  }
}

/** Values are not compared, because a default may be random or depend on the time. */
function lacksShapeOf(stored: unknown, expected: unknown): boolean {
  if (expected === undefined) return false;
  if (typeof stored !== typeof expected || Array.isArray(stored) !== Array.isArray(expected)) return true;
  if (!(isPlainObject(expected) || Array.isArray(expected))) return false;
  return Object.entries(expected).some(([key, value]) =>
    lacksShapeOf((stored as Record<string, unknown> | null)?.[key], value),
  );
}
