import { lastTicketOf, recordsOf } from "../../../run/former-records.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { decodeBody } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import type { StepCall } from "./list-step-calls.ts";

/** When something happened on a thread. */
interface Moment {
  readonly ticket: number;
  readonly attempt: number;
}

/** Orders the calls of one function by their sequence numbers, and questions and waits without one by the wake-ups that ended them. */
export class CallOrder {
  readonly #saver: Saver;
  readonly #run: RunRecord;
  readonly #tickets: Map<string, number | undefined>;

  constructor(saver: Saver, run: RunRecord) {
    this.#saver = saver;
    this.#run = run;
    this.#tickets = new Map(recordsOf(run).map(({ runId, ticket }) => [runId, ticket]));
  }

  /** A call whose place is unknown counts as later, since it may have used the pivot's result. */
  async listLater(pivot: StepCall, peers: readonly StepCall[]): Promise<StepCall[]> {
    // The function has made no call after getting this one's outcome.
    if (pivot.seq === undefined) return [];
    const moment = pivot.latest ?? (await this.#readSubgraphMoment(pivot)) ?? { ticket: 0, attempt: 0 };
    const later: StepCall[] = [];
    for (const call of peers)
      if (call.seq === undefined ? await this.#follows(call, moment) : call.seq > pivot.seq) later.push(call);
    return later;
  }

  /** An attempt gets its answers before it executes a task, and pauses afterwards. */
  async #follows({ runId, wakeUp, status }: StepCall, pivot: Moment): Promise<boolean> {
    const own = await this.#readMoment(runId, wakeUp);
    if (!own) return true;
    if (status === "paused") return runId === this.#run.spec.runId || own.ticket >= pivot.ticket;
    return (own.ticket - pivot.ticket || own.attempt - pivot.attempt) > 0;
  }

  async #readSubgraphMoment({ ns }: StepCall): Promise<Moment | undefined> {
    const stored = ns === undefined ? undefined : await this.#saver.get(this.#run.spec.threadId, ns);
    return stored && (await this.#readMoment(stored.checkpoint.runId, decodeBody(stored.checkpoint).wakeUp));
  }

  /** What a run stores before its first wake-up names only its writer, and so does all that a release before 0.9 has stored. */
  async #readMoment(writerId: string | undefined, wakeUp: number | undefined): Promise<Moment | undefined> {
    if (wakeUp !== undefined) return { ticket: lastTicketOf(this.#run), attempt: wakeUp };
    if (writerId === undefined) return undefined;
    if (!this.#tickets.has(writerId))
      this.#tickets.set(writerId, (await this.#saver.getRun(writerId, { omitInput: true }))?.ticket);
    const ticket = this.#tickets.get(writerId);
    return ticket === undefined ? undefined : { ticket, attempt: 0 };
  }
}
