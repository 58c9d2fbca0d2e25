/**
 * Decides whether a retry repeats a call that followed a failure. Both programs below call "mail" at the same position in each
 * attempt, but only the second repeats its call:
 *
 *     try { await pay(); } catch (error) { await task("mail", sorry); throw error; }  await task("mail", thanks);
 *     try { await pay(); } finally { await task("mail", report); }
 *
 * Only the code shows the difference, so a call after a failure is stored with the statements that led to it.
 */
import { hash } from "../../util/string-hash.ts";
import type { FailureLog } from "./failure-replay.ts";
import { captureTrace, type RuntimeFrame, readFrames } from "./stack-trace.ts";

/** The strings are hashes. `enclosing` identifies a function in one version of its file, and lines count from its start. */
type Statement = readonly [script: string, enclosing: string, line: string, column: number, isSuspended: boolean];

export interface CodePath {
  /** See `CallFailure.occurrence`. */
  readonly occurrence: string;
  /**
   * Whether the call belongs to the failed branch, as that of a `catch` block does. A failure also starts a limiter's next call,
   * which a retry may rightly reach through other code.
   */
  isInFailedBranch: boolean;
  /** A hash of the source of the task's function. */
  readonly source: string;
  readonly statements: readonly Statement[];
}

/** Identifies a call made after a failure: the ID of the last failed call, a hash of this call's arguments, and (from 0.4) its code. */
export type PrecedingFailure = readonly [failed: string, args: string, path?: CodePath];

/** A `replayed` call follows the same failure as the stored one, so its code does not matter. */
export type Comparison = "replayed" | "same" | "other" | "unknown";

const maxFrames = 32;
/** The frames from `captureTrace` to the method of `TaskAttempt`. */
const engineFrames = 6;
/** Where the runtime has no hash of a file, its code is known to be unchanged only within one process. */
let processId: string | undefined;

/** The code that is making a call. */
export class CallCode {
  readonly trace: Error;
  /** Undefined unless the call follows a failure. */
  readonly path: CodePath | undefined;
  readonly #failures: FailureLog;
  readonly #run: unknown;
  #cachedStatements: readonly Statement[] | undefined;

  constructor(failures: FailureLog, run: unknown) {
    const { handling, lastOccurrence } = failures;
    this.trace = captureTrace(engineFrames + maxFrames);
    this.#failures = failures;
    this.#run = run;
    const occurrence = handling ?? lastOccurrence;
    if (occurrence)
      this.path = { occurrence, isInFailedBranch: !!handling, source: shortHash(run), statements: this.#statements };
  }

  /**
   * Compares this call with a stored one. It is `other` only if unchanged code shows that, so a deploy repeats no finished task.
   *
   * @param hasEqualArguments Whether both are tasks with the same arguments, and at least one.
   */
  compare({ occurrence, isInFailedBranch, source, statements }: CodePath, hasEqualArguments = false): Comparison {
    if (this.#failures.hasOccurred(occurrence)) return "replayed";
    const own = this.#statements;
    const hasOtherSource = source !== shortHash(this.#run);
    // A long trace may have been cut off.
    const usesAllCallers = isInFailedBranch && own.length < maxFrames * 0.75;
    const missing = statements.filter(
      (stored) => (usesAllCallers || isRunning(stored)) && !own.some((each) => isSamePlace(each, stored)),
    );
    const isUnchanged = own.length > 0 && own.every((each) => hasScript(statements, each));
    const isOther = missing.some((stored) =>
      usesAllCallers || hasOtherSource
        ? isUnchanged || hasScript(own, stored)
        : own.some((each) => isRunning(each) && each[1] === stored[1]),
    );
    // A program may make one call on both paths, and rely on its running once.
    if (hasEqualArguments && !hasOtherSource) return isOther ? "unknown" : "same";
    if (isOther) return "other";
    return missing.length > 0 || (hasOtherSource && isUnchanged && !hasEqualArguments) ? "unknown" : "same";
  }

  get #statements(): readonly Statement[] {
    this.#cachedStatements ??= readFrames(this.trace)
      .slice(engineFrames)
      .filter((frame) => frame.getLineNumber() && frame.getFunctionName() !== "awaitTracedFunction")
      .map(toStatement);
    return this.#cachedStatements;
  }
}

/** Returns what to store with a call that follows a failure. */
export function precedingFailure(failed: string, args: string, code: CallCode | undefined): PrecedingFailure {
  const path = code?.path;
  return path ? [failed, args, path] : [failed, args];
}

/** An edit elsewhere in the file leaves a place as it is. A suspended function is at its `await`, which has another column than its call. */
function isSamePlace([script, enclosing, line, column, isSuspended]: Statement, other: Statement): boolean {
  const isSameFunction = script !== other[0] || enclosing === other[1];
  return isSameFunction && line === other[2] && (column === other[3] || (other[4] && !isSuspended));
}

function isRunning(statement: Statement): boolean {
  return !statement[4];
}

function hasScript(statements: readonly Statement[], [script]: Statement): boolean {
  return statements.some((each) => each[0] === script);
}

function toStatement(frame: RuntimeFrame): Statement {
  processId ??= crypto.randomUUID();
  const script = frame.getScriptHash?.() || processId + frame.getFileName();
  const name = frame.getFunctionName();
  const firstLine = frame.getEnclosingLineNumber?.() ?? 0;
  return [
    shortHash(script),
    shortHash([script, name, firstLine, frame.getEnclosingColumnNumber?.()]),
    shortHash([name, frame.getLineNumber()! - firstLine]),
    frame.getColumnNumber()!,
    frame.isAsync?.() === true,
  ];
}

function shortHash(value: unknown): string {
  return hash(String(value)).slice(0, 8);
}
