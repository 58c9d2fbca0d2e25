/** Tells from an old step's records alone that `OldCalls` will halt in it. A halt that depends on the code cannot be predicted. */
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { isDone } from "../../../storage/checkpoint/commit-types.ts";
import type { TaskWrites } from "../../../storage/checkpoint/saver.ts";
import type { ChildLogState } from "../../../storage/waits/children/child-log-state.ts";
import { type OldRecord, unreadableList } from "./old-records.ts";
import { replacementKeyOf } from "./old-slots.ts";

/** `writes` are those of one unfinished node. */
export function hasUnidentifiableCall(writes: readonly TaskWrites[]): boolean {
  const records = new Map(writes.filter(isDone).map(({ taskId, data }) => [taskId, decodeValue(data) as OldRecord]));
  const callerOf = (id: string) => id.slice(0, Math.max(0, id.lastIndexOf("/")));
  const isInFinishedTask = (id: string): boolean =>
    id !== "" && (records.has(callerOf(id)) || isInFinishedTask(callerOf(id)));
  return [...records].some(([id, { name, key, timing, result }]) => {
    if (isInFinishedTask(id)) return false;
    const slot = id.slice(id.lastIndexOf("/") + 1);
    if (unreadableList.test(slot) || slot === "borrowed-0" || (timing === "concurrent" && !key)) return true;
    if (/^(?:part-)?after-failures-/.test(slot))
      return (result as { slot: unknown }[]).some((each) => typeof each.slot === "string");
    const displaced = slot.endsWith("+") && records.get(id.slice(0, -1));
    return displaced && (!displaced.after || displaced.name === name);
  });
}

/** Whether a retry has replaced a child of the step at this root checkpoint. */
export function hasReplacedChild({ children, byKey }: ChildLogState, checkpointId: string): boolean {
  return children.some(({ start }) => start.checkpointId === checkpointId && byKey.has(replacementKeyOf(start.key)));
}
