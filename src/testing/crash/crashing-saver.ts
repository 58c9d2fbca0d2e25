/** Simulates a process crash at a chosen write to the store. */

import { AgentmaticError } from "../../errors.ts";
import type { DocumentPut } from "../../run/store/document-store-interface.ts";
import { timerPrefix } from "../../run/store/timer-documents.ts";
import type { Commit, Saver, TaskWrites, TaskWritesRequest } from "../../storage/checkpoint/saver.ts";
import { inboxPrefix } from "../../storage/waits/signal-inbox.ts";

export interface CrashPoint {
  readonly at: number;
  readonly when: "before" | "after";
}

export interface CrashHooks {
  /** Called before each write. Returns whether to crash before or after it, or undefined to continue. */
  beforeWrite(what: string): CrashPoint["when"] | undefined;
  /** Called after the store accepts a write. */
  afterWrite(writes: readonly TaskWrites[], checkpoint: Commit["checkpoint"]): void;
}

type Write = readonly (Commit | TaskWritesRequest)[];

/** Wraps a saver so that the write chosen by `hooks` fails, and so does every later call. */
export function createCrashingSaver(inner: Saver, hooks: CrashHooks): Saver {
  let hasCrashed = false;
  const perform = async <T>(what: string, write: () => Promise<T>): Promise<T> => {
    const crash = hooks.beforeWrite(what);
    if (crash) hasCrashed = true;
    if (crash === "before") throw crashError();
    const result = await write();
    if (crash) throw crashError();
    return result;
  };
  const performBatch = (batch: Write, write: () => Promise<unknown>) =>
    perform(batch.map(describeWrite).join("; "), async () => {
      const results = (await write()) as readonly { readonly ok: boolean }[];
      batch.forEach((entry, index) => {
        if (!results[index]?.ok) return;
        hooks.afterWrite(entry.writes ?? [], "checkpoint" in entry ? entry.checkpoint : undefined);
      });
      return results;
    });
  return new Proxy(inner, {
    get(target, key) {
      const value = Reflect.get(target, key, target) as unknown;
      if (typeof value !== "function") return value;
      return async (...args: unknown[]) => {
        if (hasCrashed) throw crashError();
        const call = () => value.apply(target, args) as Promise<unknown>;
        if (key === "commit" || key === "putWrites") return await performBatch(args[0] as Write, call);
        const document = key === "putDocument" ? (args[0] as DocumentPut).key : "";
        const isWait = document.startsWith(timerPrefix) || document.startsWith(inboxPrefix);
        return await (isWait ? perform(`document ${document}`, call) : call());
      };
    },
  });
}

function crashError(): AgentmaticError {
  return new AgentmaticError("FencedOut", "Simulated crash: checkCrashes() killed this process.");
}

/** Describes a write for failure messages. */
function describeWrite(entry: Commit | TaskWritesRequest): string {
  const tasks = (entry.writes ?? []).map(({ kind, taskId }) => `"${kind}" write of task ${taskId}`).join(", ");
  if (!("seq" in entry)) return tasks || "check of earlier writes";
  const { checkpoint, finish } = entry;
  const parts = [
    ...(checkpoint
      ? [`checkpoint ${checkpoint.checkpointId}${checkpoint.ns === "" ? "" : ` in ${checkpoint.ns}`}`]
      : []),
    ...(tasks === "" ? [] : [tasks]),
    ...(finish ? [`final status ${finish.status}`] : []),
  ];
  return parts.join(", ");
}
