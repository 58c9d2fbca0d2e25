/**
 * Tells a call in a `catch` block from a call of the same name that follows the answer. Both programs below make one call before
 * the answer and one after it, but only the second repeats its call:
 *
 *     try { interrupt(); await task("x", a); } catch (error) { await task("x", b); throw error; }
 *     try { interrupt(); } finally { await task("x", b); }
 *
 * Only the code shows the difference, so a late call is stored with its site and a hash of its function.
 */
import { hash } from "../../util/string-hash.ts";
import { areOtherBranches } from "../durable-calls/stack-trace.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import { CallSite, compareSites, type Frame, haveOtherCallers } from "./call-site.ts";
import type { Call } from "./replay-problems.ts";

export interface CallOrigin {
  /** A hash of the node's source and of the site of the attempt's first call. Sites are comparable only while it is unchanged. */
  readonly revision: string;
  /** A hash of the source of the task's function. */
  readonly source: string;
  readonly frames: readonly Frame[];
  /** See `branchOf`. */
  readonly members?: string;
  /** Set if an `await` lay between the latest unanswered question and the call. */
  readonly isResumed?: true;
  /** Set if no `await` lay between an answer and the call. */
  readonly followsAnswer?: true;
}

export interface OriginComparison {
  readonly site: ReturnType<typeof compareSites>;
  readonly hasOtherSource: boolean;
  /** See `haveOtherCallers`. */
  readonly hasOtherCallers?: boolean;
}

/** Every attempt with a call pays for this trace, so it ends a few frames beyond the eight or nine of the engine. */
const firstSiteFrames = 13;

export class CallOrigins {
  readonly #attempt: TaskAttempt;
  readonly #sites: WeakMap<Call, { readonly site: CallSite; readonly isResumed: boolean }> = new WeakMap();
  readonly #origins: WeakMap<Call, CallOrigin> = new WeakMap();
  #firstSite: CallSite | undefined;
  #revision: string | undefined;
  /** The number of questions that have thrown since the last microtask. */
  #justThrown = 0;
  #justAnswered = 0;

  constructor(attempt: TaskAttempt) {
    this.#attempt = attempt;
  }

  /** Call this synchronously for every call. A stack trace is taken only for the first one, and where `isNeeded` is set. */
  onCall(call: Call, isNeeded: boolean): void {
    this.#firstSite ??= new CallSite(firstSiteFrames);
    if (isNeeded) this.#sites.set(call, { site: new CallSite(), isResumed: this.isResumed });
  }

  /** See `CallOrigin.isResumed`. */
  get isResumed(): boolean {
    return this.#justThrown === 0;
  }

  onUnansweredQuestion(): void {
    this.#justThrown++;
    queueMicrotask(() => this.#justThrown--);
  }

  originOf(call: Call): CallOrigin | undefined {
    const { site, isResumed } = this.#sites.get(call) ?? {};
    if (site && !this.#origins.has(call)) {
      this.#revision ??= hash(`${this.#nodeSource()}/${this.#firstSite!.frames.filter(([, , column]) => column)}`);
      this.#origins.set(call, {
        revision: this.#revision,
        source: hash(String(call.run)),
        frames: site.frames,
        members: site.members,
        ...(isResumed && { isResumed }),
        ...(this.#justAnswered > 0 && { followsAnswer: true as const }),
      });
    }
    return this.#origins.get(call);
  }

  compare(call: Call, stored: CallOrigin | undefined): OriginComparison {
    const origin = stored && this.originOf(call);
    if (!origin) return { site: "unknown", hasOtherSource: false };
    const hasOtherSource = origin.source !== stored.source;
    if (origin.revision !== stored.revision) return { site: "unknown", hasOtherSource };
    const site = compareSites(origin.frames, stored.frames);
    const hasOtherCallers = haveOtherCallers(stored.frames, origin.frames, stored.isResumed === true);
    return { site: site === "unknown" && hasOtherSource ? "other" : site, hasOtherSource, hasOtherCallers };
  }

  isFromOtherBranch(call: Call, stored: CallOrigin | undefined): boolean {
    return areOtherBranches(this.originOf(call)?.members, stored?.members);
  }

  /** Whether a call comes straight after an answer or from another branch, unlike the stored one. */
  isOtherJob(call: Call, stored: CallOrigin | undefined): boolean {
    if (!stored?.isResumed || stored.followsAnswer) return false;
    return this.#justAnswered > 0 || this.isFromOtherBranch(call, stored);
  }

  onAnswer(): void {
    this.#justAnswered++;
    queueMicrotask(() => this.#justAnswered--);
  }

  #nodeSource(): string {
    const { root } = this.#attempt;
    const { location, task } = root.options;
    const run = location.plan.nodes.get(task.node.name)?.run as { readonly wrapped?: unknown } | undefined;
    return String(run?.wrapped ?? run);
  }
}
