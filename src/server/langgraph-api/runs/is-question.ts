import type { InterruptView } from "../../../run/api/runs-api.ts";
import { isChildWaitId } from "../../../run/child-ids.ts";
import { isObject } from "../../../run/request/field-validators.ts";

/** False for the interrupts of `ctx.sleep`, `ctx.waitForSignal` and child runs, which no client should offer to answer. */
export function isQuestion({ id, value }: InterruptView): boolean {
  const isNative = id.includes("!");
  if (!isNative || !isObject(value)) return true;
  if (value.type === "children" && isChildWaitId(id)) return false;
  return !["sleep:type,untilMs", "signal:type,name", "signal:type,name,untilMs"].includes(
    `${value.type}:${Object.keys(value)}`,
  );
}
