/** Simulates a process crash at a chosen write to the store. */

import { AgentmaticError } from "../../errors.ts";
import type { OutgoingMessage, RunChange, WaitStore } from "../../run/store/wait-store-interface.ts";
import type { Commit, Saver, TaskWrites, TaskWritesRequest } from "../../storage/checkpoint/saver.ts";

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
  const intercept = <T extends object>(target: T): T =>
    new Proxy(target, {
      get(_target, key) {
        const value = Reflect.get(target, key, target) as unknown;
        if (key === "waits") return intercept(value as WaitStore);
        if (typeof value !== "function") return value;
        if (key === "listen") return value.bind(target);
        return async (...args: unknown[]) => {
          if (hasCrashed) throw crashError();
          const call = () => value.apply(target, args) as Promise<unknown>;
          if (key === "commit" || key === "putWrites") return await performBatch(args[0] as Write, call);
          const what = describeWaitWrite(key, args);
          return await (what ? perform(what, call) : call());
        };
      },
    });
  return intercept(inner);
}

/** Describes a call that stores a message or changes a pause. Returns undefined for any other call. */
function describeWaitWrite(method: string | symbol, args: readonly unknown[]): string | undefined {
  if (method === "send") return `message to thread ${(args[0] as OutgoingMessage).threadId}`;
  if (method === "replaceRun") return `change of the run to ${(args[1] as RunChange).state.status}`;
  return undefined;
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
