/**
 * A task has one `resume` write, which each new value replaces. So that this stays small in a loop over signals or questions, older
 * values move to numbered pages: further `resume` writes, which later values leave alone.
 */

import type { TaskWrites } from "../saver.ts";

const pageSuffix = /!page-(\d+)$/;

export function resumePageId(taskId: string, page: number): string {
  return `${taskId}!page-${String(page).padStart(6, "0")}`;
}

/** Returns 0 unless the write is a page. */
export function resumePageOf({ kind, taskId }: TaskWrites): number {
  return kind === "resume" ? Number(pageSuffix.exec(taskId)?.[1] ?? 0) : 0;
}

/** Returns the ID of the task that a write belongs to. */
export function taskIdOf({ kind, taskId }: TaskWrites): string {
  return kind === "resume" ? taskId.replace(pageSuffix, "") : taskId;
}
