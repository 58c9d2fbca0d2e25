/** Gives the sender of a resume the events and the end of the attempt that applies it. */

import { AgentmaticError, type ErrorValue, errorValue } from "../../../errors.ts";
import { type Ports, sleep } from "../../../ports.ts";
import { isClosedStoreError } from "../../../run/errors/closed-store-error.ts";
import { annotateAcceptedError, mapErrorRunId } from "../../../run/errors/idempotent-retry-advice.ts";
import { isShutdownError } from "../../../run/errors/shutdown-error.ts";
import { isInfrastructureError } from "../../../run/errors/transient-store-errors.ts";
import type { RunEvent } from "../../../run/events/run-event.ts";
import { isEnding, type RunRecord } from "../../../run/run-record.ts";
import type { RunHandle } from "../../../run/runner-interface.ts";
import type { RunEnd } from "../../../run/worker-protocol-types.ts";
import { type BackoffPolicy, exponentialDelayMs } from "../../../util/backoff.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { runNotFound } from "../../checkpoint/store-errors.ts";
import { followDelayMs, isDue } from "../await-wake-up.ts";
import { decodeRefusal, readResumes } from "../messages/stored-messages.ts";
import { wakeRun } from "../wake-run.ts";
import type { SentResume } from "./continue-run.ts";
import { cancelledError, staleAnswerError } from "./refused-answers.ts";

/** Together, these cover an outage of about 15 seconds. */
const maxRetries = 20;
const backoff: BackoffPolicy = { initialMs: 50, maxMs: 1_000 };

/** Follows the run's current attempt. `woken` is its record if this process has just woken it, and so must begin it. */
export type JoinAttempt = (woken?: RunRecord) => Promise<RunHandle>;

/** If the run refuses the resume, the handle's `end` is `failed` with that error, although the run is paused again. */
export async function followResume(
  saver: Saver,
  sent: SentResume,
  ports: Ports,
  join: JoinAttempt,
): Promise<RunHandle> {
  const follower = new ResumeFollower(saver, sent, ports, join);
  const first = sent.hasWoken ? await join(sent.run) : undefined;
  // A caller that only sends the resume causes no further reads.
  let own: Promise<RunHandle> | undefined;
  const findOwn = () => (own ??= follower.findOwnAttempt(first));
  let end: Promise<RunEnd> | undefined;
  return {
    runId: sent.run.spec.runId,
    events: eventsOf(findOwn, () => own ?? first),
    backlog: first?.backlog,
    get end() {
      end ??= findOwn()
        .then((handle) => follower.withVerdict(handle))
        // The caller can repeat its request only under the resume's ID.
        .catch((thrown: unknown) =>
          Promise.reject(mapErrorRunId(annotateAcceptedError(thrown, sent.id), () => sent.id)),
        );
      end.catch(() => undefined);
      return end;
    },
  };
}

/** Returns why the run has refused the resume with this key, if it has. */
export async function readRefusal(saver: Saver, threadId: string, key: string): Promise<ErrorValue | undefined> {
  const reply = await saver.waits.readReply(threadId, key);
  return reply && decodeRefusal(reply);
}

/** Returns the position of a resume among those that its run has yet to take, or -1 if it has been consumed. */
export async function readTurn(saver: Saver, { run: { spec }, key }: Pick<SentResume, "run" | "key">): Promise<number> {
  const resumes = await readResumes(saver, spec.threadId);
  return resumes.filter(({ runId }) => runId === spec.runId).findIndex((each) => each.key === key);
}

class ResumeFollower {
  readonly #saver: Saver;
  readonly #sent: SentResume;
  readonly #ports: Ports;
  readonly #join: JoinAttempt;
  /** Whether the resume was next when its attempt began. An end without an error then shows that it was applied. */
  #wasNext = false;

  constructor(saver: Saver, sent: SentResume, ports: Ports, join: JoinAttempt) {
    this.#saver = saver;
    this.#sent = sent;
    this.#ports = ports;
    this.#join = join;
  }

  /** Sits out the attempts that began before the resume was sent, or that apply earlier ones. */
  async findOwnAttempt(first: RunHandle | undefined): Promise<RunHandle> {
    const { run, isRepeat } = this.#sent;
    let mayApply = run.state.status !== "running" && (run.state.woken !== undefined || run.state.pause !== undefined);
    for (let handle = first ?? (await this.#joinNextAttempt()); ; handle = await this.#joinNextAttempt()) {
      // If this read fails, the verdict is read after the attempt.
      const turn = await readTurn(this.#saver, this.#sent).catch(() => undefined);
      this.#wasNext = turn === 0 && !isRepeat;
      if (turn === undefined || turn < 0 || (turn === 0 && mayApply)) return handle;
      await handle.events[Symbol.asyncIterator]().return?.();
      const { status } = await handle.end;
      this.#wasNext = false;
      if (isEnding(status) || (await this.#readTurn()) < 0) return { ...handle, events: noEvents() };
      mayApply = true;
    }
  }

  async withVerdict(handle: RunHandle): Promise<RunEnd> {
    const end = await handle.end;
    if (this.#wasNext && !end.error && this.#sent.hasWoken) return end;
    const { run, key, isPlain } = this.#sent;
    const isWaiting = (await this.#readTurn()) >= 0;
    if (isWaiting && !isEnding(end.status)) return await this.withVerdict(await this.#followSilently());
    const missed = end.status === "cancelled" ? cancelledError(end.runId) : staleAnswerError();
    const error = isWaiting
      ? errorValue(missed)
      : await this.#retry(() => readRefusal(this.#saver, run.spec.threadId, key));
    const isMoot =
      isPlain && isEnding(end.status) && ["stale-answer", "cancelled"].includes(String(error?.details?.reason));
    // An attempt that was cancelled or has failed before it could take the resume reports its own end.
    const isStopped = isWaiting && this.#wasNext && end.status !== "succeeded";
    if (error && !isMoot && !isStopped) return { ...end, status: "failed", error };
    if (end.status !== "interrupted") return end;
    const { error: _ofAnotherResume, ...pause } = end;
    return pause;
  }

  #readTurn(): Promise<number> {
    return this.#retry(() => readTurn(this.#saver, this.#sent));
  }

  /** The resume has been accepted, so a short outage of the store must not fail its sender. */
  async #retry<T>(call: () => Promise<T>): Promise<T> {
    for (let retries = 0; ; retries++) {
      try {
        return await call();
      } catch (thrown) {
        const isFinal =
          !isInfrastructureError(thrown) || isClosedStoreError(thrown) || isShutdownError(AgentmaticError.from(thrown));
        if (isFinal || retries >= maxRetries) throw thrown;
      }
      await sleep(this.#ports.timers, exponentialDelayMs(backoff, retries));
    }
  }

  async #followSilently(): Promise<RunHandle> {
    const handle = await this.#joinNextAttempt();
    await handle.events[Symbol.asyncIterator]().return?.();
    return handle;
  }

  /** Wakes the run if it is due, because no other process may be doing that. */
  async #joinNextAttempt(): Promise<RunHandle> {
    const { run, coordinator } = this.#sent;
    const { clock, timers } = this.#ports;
    for (const startedMs = clock.monotonicMs(); ; ) {
      const current = await this.#retry(() => this.#saver.getRun(run.spec.runId, { omitInput: true }));
      if (!current) throw runNotFound(run.spec.runId);
      if (!isDue(current, this.#ports) || (await this.#readTurn()) < 0) return await this.#retry(() => this.#join());
      const woken = await this.#retry(() => wakeRun(this.#saver, current, { coordinator, atMs: clock.wallMs() }));
      if (woken?.state.status === "queued") return await this.#join(woken);
      // Another run has the thread.
      if (woken) await sleep(timers, followDelayMs(this.#ports, startedMs));
    }
  }
}

/** Unlike a generator, this also ends a subscription that has never been read. */
function eventsOf(
  findOwn: () => Promise<RunHandle>,
  current: () => RunHandle | Promise<RunHandle> | undefined,
): AsyncIterable<RunEvent> {
  let events: AsyncIterator<RunEvent> | undefined;
  const iterator: AsyncIterator<RunEvent> = {
    async next() {
      events ??= (await findOwn()).events[Symbol.asyncIterator]();
      return await events.next();
    },
    async return() {
      const close = async () => (events ?? (await current())?.events[Symbol.asyncIterator]())?.return?.();
      close().catch(() => undefined);
      return { done: true, value: undefined };
    },
  };
  return { [Symbol.asyncIterator]: () => iterator };
}

async function* noEvents(): AsyncGenerator<RunEvent, void> {}
