/**
 * Enforces the rule that a function branches only on its input and on stored results. A position identifies a call only while that
 * holds, so a task or question is stored with what led to it:
 *
 * - Its statement. Plain code that throws in one execution only, or a random branch, brings another statement to that position.
 * - The outputs of earlier subgraphs. A retry restarts them, and may then pair a new draft with the old draft's approval.
 *
 * The check never identifies a call. It fails a strict graph, and otherwise warns.
 */
import type { CallHistory } from "../../storage/checkpoint/decode-stored-interrupts.ts";
import { hash } from "../../util/string-hash.ts";
import { hashArguments } from "../durable-calls/call-signature.ts";
import { describeFrame, readCallerFrames } from "../durable-calls/call-statements.ts";
import type { CodePath } from "../durable-calls/calls-after-failures.ts";
import type { Slot } from "../tasks/call-types.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import type { Call, ReplayProblems } from "./replay-problems.ts";

/** Covers the method of `ctx` and several helpers around it. */
const maxSiteFrames = 6;

type StoredHistory = CallHistory & { readonly after?: readonly [failed: string, args: string, path?: object] };

export class DivergenceCheck {
  /** Whether a task or question may have used a subgraph's output. */
  hasUsedSubgraph = false;
  readonly #attempt: TaskAttempt;
  readonly #problems: ReplayProblems;
  #subgraphs: CallHistory["subgraphs"];

  constructor(attempt: TaskAttempt, problems: ReplayProblems) {
    this.#attempt = attempt;
    this.#problems = problems;
  }

  onSubgraphOutput(key: string, output: unknown): void {
    const [, keys = 0, outputs = 0] = this.#subgraphs ?? [];
    this.#subgraphs = [
      this.#attempt.failureCount,
      addToDigest(keys, hash(key)),
      addToDigest(outputs, hashArguments([key, output])),
    ];
  }

  /** Call this synchronously for each task and question. */
  describe({ trace }: Call): CallHistory {
    const subgraphs = this.#subgraphs;
    this.hasUsedSubgraph ||= subgraphs !== undefined;
    const site = trace && encodeSite(trace);
    return { ...(site && { site }), ...(subgraphs && { subgraphs }) };
  }

  /** Call this before a call gets a stored result or answer. */
  check(call: Call, slot: Slot, own: CallHistory, stored: StoredHistory): void {
    if (this.#attempt.isOver) return;
    if (typeof slot === "number") this.#checkSite(call, own, stored);
    this.#checkSubgraphs(call, own, stored);
  }

  #checkSite(call: Call, own: CallHistory, stored: StoredHistory): void {
    const path = stored.after?.[2] as CodePath | undefined;
    // A retried failure rightly changes the code that follows it (`calls-after-failures.ts`).
    if (path && !this.#attempt.failures.hasOccurred(path.occurrence)) return;
    if (own.site && stored.site && haveDiverged(own.site, stored.site))
      this.#problems.failOrWarn("replay-path-changed", call);
  }

  #checkSubgraphs(call: Call, own: CallHistory, stored: CallHistory): void {
    if (!own.subgraphs || !stored.subgraphs) return;
    const [failureCount, keys, outputs] = own.subgraphs;
    const [storedFailureCount, storedKeys, storedOutputs] = stored.subgraphs;
    // A stored output may differ from the original one, since it lacks the untracked channels.
    const wasRestarted = failureCount !== storedFailureCount || !this.#attempt.options.scope.journal.persists;
    if (!wasRestarted || keys !== storedKeys || outputs === storedOutputs) return;
    // An `id` declares that the call is the same.
    if (call.id === undefined) this.#problems.failOrWarn("replay-subgraph-changed", call);
    else this.#problems.warn("replay-subgraph-changed", call);
  }
}

/** The digest does not depend on the order of its parts. */
function addToDigest(digest: number, hashed: string): number {
  return digest ^ Number.parseInt(hashed.slice(0, 8), 16);
}

/**
 * Lists the running functions as `function:position`. A function's hash covers its file's content, so a deploy changes it.
 * Suspended functions are left out, since they may await a branch from anywhere.
 */
function encodeSite(trace: Error): string {
  const running = readCallerFrames(trace)
    .slice(0, maxSiteFrames)
    .filter((frame) => !frame.isAsync?.());
  return running
    .map(describeFrame)
    .map(({ script, name, start, line, column }, depth) => {
      // Bun tells anonymous functions apart only by their place in the stack.
      const label = start || name || `${depth}/${running.length}`;
      return `${hash(script + label).slice(0, 6)}:${line}.${column}`;
    })
    .join(" ");
}

/** Whether a function is at different statements in two sites. */
function haveDiverged(own: string, stored: string): boolean {
  if (own === stored) return false;
  const [ownFrames, storedFrames] = [own.split(" "), stored.split(" ")];
  const functionOf = (frame: string) => frame.split(":")[0];
  const moved = new Set(storedFrames.filter((frame) => !ownFrames.includes(frame)).map(functionOf));
  return ownFrames.some((frame) => !storedFrames.includes(frame) && moved.has(functionOf(frame)));
}
