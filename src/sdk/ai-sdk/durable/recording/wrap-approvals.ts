/**
 * Gives a tool call the same approval decision in every execution. A tool may have acted before a deploy made it need approval, and
 * asking then would run it twice. So a function's result is stored, and each model response stores the modes of the tools that it calls.
 * A repair stores the mode of the tool that it chooses.
 */
import { modeOfRule, readApprovalMode } from "../approval-modes.ts";
import type { Fields } from "../fields.ts";
import { mapValues } from "../stored-values.ts";
import type { CallRecorder } from "./call-recorder.ts";

interface ToolCall {
  readonly toolName: string;
  readonly toolCallId: string;
}

type CallOptions = Pick<ToolCall, "toolCallId">;

export function wrapToolApproval(setting: unknown, recorder: CallRecorder): unknown {
  if (typeof setting === "function")
    return (options: { readonly toolCall: ToolCall }) => decideApproval(recorder, options.toolCall, setting, [options]);
  const wrapRule = (rule: unknown, toolName: string) =>
    modeOfRule(rule) === "never"
      ? rule
      : (input: unknown, options: CallOptions) =>
          decideApproval(recorder, { ...options, toolName }, rule, [input, options]);
  return setting && mapValues(setting as Fields, wrapRule);
}

/** Stores the decision in the form of `toolApproval`, so that it survives a deploy that replaces one setting with the other. */
export function wrapNeedsApproval(
  toolName: string,
  tool: { readonly needsApproval?: unknown },
  recorder: CallRecorder,
): unknown {
  const { needsApproval } = tool;
  const rule =
    typeof needsApproval === "function"
      ? async (...args: unknown[]) => ((await needsApproval.apply(tool, args)) ? "user-approval" : "not-applicable")
      : "user-approval";
  return async (input: unknown, options: CallOptions) =>
    modeOfRule(await decideApproval(recorder, { ...options, toolName }, rule, [input, options])) !== "never";
}

/** Runs `repairToolCall` for the call with this ID as a durable call. */
export async function recordRepair(
  id: string,
  repair: () => unknown,
  settings: Fields,
  recorder: CallRecorder,
): Promise<unknown> {
  const repaired = await recorder.record("repairToolCall", id, async () => {
    const call = (await repair()) as ToolCall | null;
    return call && { call, approvalMode: readApprovalMode(settings, call.toolName) };
  });
  if (!repaired) return null;
  recorder.repairedApprovalModes.set(keyOfCall(repaired.call), repaired.approvalMode);
  return repaired.call;
}

function keyOfCall({ toolName, toolCallId }: ToolCall): string {
  return `${toolName}/${toolCallId}`;
}

function decideApproval(recorder: CallRecorder, call: ToolCall, rule: unknown, args: readonly unknown[]): unknown {
  const storedMode =
    recorder.repairedApprovalModes.get(keyOfCall(call)) ?? recorder.storedApprovalModes?.[call.toolName];
  if (storedMode === "never") return "not-applicable";
  if (storedMode !== "conditional" && typeof rule !== "function") return rule;
  return recorder.decide("toolApproval", call.toolCallId, () => (typeof rule === "function" ? rule(...args) : rule));
}
