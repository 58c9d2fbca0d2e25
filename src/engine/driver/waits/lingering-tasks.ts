/**
 * Lets the loser of a race go on after its run has paused:
 *
 * 1. The pausing attempt sends its thread a message that names the task and has a lease. Its process renews that lease.
 * 2. When the task ends, the process puts the outcome into the message. It needs no fence, because it writes no checkpoint.
 * 3. A replay that reaches the task waits for that outcome, and stores it as the task's own. If the lease ends first, it runs the task.
 * 4. The commit that ends the superstep or the run consumes the message. The process then aborts the task, as it does if the paused
 *    run is cancelled.
 */
import { type Ports, sleep } from "../../../ports.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import type { Keyed, StoredLingeringTask, TaskOutcome } from "../../../storage/waits/messages/stored-messages.ts";
import { runEndedError } from "../../scope/cancellation-scope.ts";
import type { LingeringAttempt, LingeringTaskStore } from "../../scope/stored-waits-interface.ts";
import type { Mailbox } from "./mailbox.ts";

const renewalMs = 5_000;
const leaseMs = 60_000;
const pollMs = 1_000;

export class LingeringTasks implements LingeringTaskStore {
  readonly #mailbox: Mailbox;
  readonly #ports: Ports;

  constructor(mailbox: Mailbox, ports: Ports) {
    this.#mailbox = mailbox;
    this.#ports = ports;
  }

  has(taskId: string): boolean {
    return this.#find(taskId) !== undefined;
  }

  async add(attempt: LingeringAttempt, ending: Promise<TaskOutcome | undefined>): Promise<void> {
    const { scope, location } = attempt.options;
    const sentAtMs = this.#ports.clock.wallMs();
    const message: Keyed<StoredLingeringTask> = {
      type: "task",
      key: hashJson(this.#ports.ids.next(), 32),
      id: attempt.taskId,
      runId: scope.runId,
      checkpointId: location.checkpointId,
      sentAtMs,
      aliveUntilMs: sentAtMs + leaseMs,
    };
    await this.#mailbox.add(message);
    void this.#keepAlive(attempt, message, ending);
  }

  async follow(attempt: LingeringAttempt): Promise<TaskOutcome | undefined> {
    const { clock, timers } = this.#ports;
    const known = this.#find(attempt.taskId)!;
    for (;;) {
      const stored = known.outcome ? known : await this.#mailbox.readTask(known.key);
      if (attempt.isOver) return undefined;
      if (stored?.outcome || !stored || stored.aliveUntilMs <= clock.wallMs()) {
        // A process that has only been slow must stop now, but an outcome must outlast a crash of this one.
        if (!stored?.outcome) await this.#mailbox.replace(known.key, null);
        this.#mailbox.consume(known.key);
        return stored?.outcome;
      }
      await sleep(timers, pollMs);
      if (attempt.isOver) return undefined;
    }
  }

  #find(taskId: string): Keyed<StoredLingeringTask> | undefined {
    return this.#mailbox.tasks.findLast(({ id }) => id === taskId);
  }

  /** Never rejects. A failed request ends the lease, since each has been repeated already. */
  async #keepAlive(
    { signal, options: { scope } }: LingeringAttempt,
    message: Keyed<StoredLingeringTask>,
    ending: Promise<TaskOutcome | undefined>,
  ): Promise<void> {
    const { clock, timers } = this.#ports;
    const { key, ...task } = message;
    let ended: { readonly outcome: TaskOutcome | undefined } | undefined;
    let wake = () => {};
    void ending.then((outcome) => {
      ended = { outcome };
      wake();
    });
    try {
      while (!ended && !signal.aborted) {
        await new Promise<void>((resolve) => {
          wake = resolve;
          timers.after(renewalMs, resolve, { keepAlive: false });
        });
        if (ended) break;
        // A closing worker may have closed its store.
        if (scope.drainLeftMs?.() !== undefined) return;
        if (!(await this.#mailbox.readTask(key)) || (await this.#mailbox.hasRunEnded())) break;
        await this.#mailbox.replace(key, { ...task, aliveUntilMs: clock.wallMs() + leaseMs });
      }
      const outcome = ended?.outcome;
      await this.#mailbox.replace(key, outcome ? { ...task, outcome } : null);
    } catch {
      // A replay runs the task again once the lease has ended.
    } finally {
      if (!ended) scope.cancellation.abortLeftWork(runEndedError);
    }
  }
}
