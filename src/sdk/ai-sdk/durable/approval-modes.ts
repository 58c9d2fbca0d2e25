/** Reads from the AI SDK's settings when each tool needs approval. */
import type { ApprovalMode } from "../../../engine/graph/execution-plan.ts";
import type { Fields } from "./fields.ts";

export type SdkApprovalMode = ApprovalMode | "denied";

/** Follows the SDK's order: a `toolApproval` function, then the tool's entry in `toolApproval`, then its `needsApproval`. */
export function readApprovalMode({ tools, toolApproval }: Fields, name: string): SdkApprovalMode {
  const rule = typeof toolApproval === "function" ? toolApproval : (toolApproval as Fields | undefined)?.[name];
  return modeOfRule(rule ?? (tools as Record<string, Fields | undefined> | undefined)?.[name]?.needsApproval);
}

/** @param rule An approval function, or what such a function returns. */
export function modeOfRule(rule: unknown): SdkApprovalMode {
  if (typeof rule === "function") return "conditional";
  const status = (rule as Fields | undefined)?.type ?? rule;
  if (!status || status === "approved" || status === "not-applicable") return "never";
  return status === "denied" ? status : "always";
}

/** Returns the agent's entries in a tool manifest. A tool that is always denied counts as missing. */
export function listApprovalModes(settings: Fields): (readonly [name: string, mode: ApprovalMode])[] {
  return Object.keys(settings.tools ?? {}).flatMap((name) => {
    const mode = readApprovalMode(settings, name);
    return mode === "denied" ? [] : [[name, mode] as const];
  });
}
