/** Keeps the results of a call's finished tools if a replay lacks those tools, as after a deploy or the outage of a tool server. */
import type { Fields } from "../../durable/fields.ts";
import type { AiSdk } from "../../durable/load-ai-sdk.ts";
import { createStandIn } from "../../durable/recording/gone-tools.ts";

/** What a stored result says about its tool. Release 0.5 stored neither `callKey` nor `isDynamic`. */
export interface FinishedTool {
  readonly name: string;
  readonly callKey: string | undefined;
  readonly isDynamic: boolean | undefined;
  readonly hasModelOutput: boolean;
}

interface RestoredTools {
  /** The settings to override. */
  readonly settings: Fields;
  /** The stand-ins, which the model must not be offered. */
  readonly names: readonly string[];
}

/**
 * The SDK would answer a stored call of a missing tool with an error, and the model would then repeat its effect. A stand-in lets the replay
 * reach the stored result, and fails if it is really called.
 */
export function restoreGoneTools(settings: Fields, finished: readonly FinishedTool[], sdk: AiSdk): RestoredTools {
  const tools = (settings.tools ?? {}) as Fields;
  const active = settings.activeTools as readonly string[] | undefined;
  // `prepareStep` may activate a tool for one step.
  const isInactive = (name: string) => active !== undefined && !active.includes(name) && !settings.prepareStep;
  const gone = finished.filter(({ name }) => !Object.hasOwn(tools, name) || isInactive(name));
  const standIns = Object.fromEntries(gone.map((tool) => [tool.name, createStandIn(tool, sdk)]));
  const names = Object.keys(standIns);
  if (names.length === 0) return { settings: {}, names };
  return {
    settings: { tools: { ...tools, ...standIns }, ...(active && { activeTools: [...active, ...names] }) },
    names,
  };
}
