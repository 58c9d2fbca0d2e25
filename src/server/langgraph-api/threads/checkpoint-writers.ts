import type { ThreadState } from "../../../run/api/runs-api.ts";
import { requestIdOf } from "../../../run/former-records.ts";
import type { PastResume } from "../../../storage/waits/resumes/resume-history.ts";
import type { ApiCall } from "../request/api-call-context.ts";

/** Finds the submission or resume that wrote each of a thread's checkpoints. A checkpoint itself names only the run. */
export class CheckpointWriters {
  readonly #unread: AsyncIterator<PastResume>;
  /** Newest first. */
  readonly #resumes: PastResume[] = [];

  constructor(call: ApiCall, threadId: string) {
    this.#unread = call.resumesOf(threadId).list();
  }

  /** Returns "" for a checkpoint that no run wrote. Calls must not overlap. */
  async find({ runId, originalRunId, checkpointId, createdAtMs = 0 }: ThreadState): Promise<string> {
    if (originalRunId || !runId) return requestIdOf(originalRunId ?? "");
    for (let index = 0; ; index++) {
      const resume = this.#resumes[index] ?? (await this.#readNext());
      if (!resume) return runId;
      if (resume.sentAtMs > createdAtMs || resume.start.checkpointId === checkpointId) continue;
      if (resume.runId !== runId) return runId;
      if (resume.stage === "begun") return resume.id;
    }
  }

  async #readNext(): Promise<PastResume | undefined> {
    const next = await this.#unread.next();
    if (next.done) return undefined;
    this.#resumes.push(next.value);
    return next.value;
  }
}
