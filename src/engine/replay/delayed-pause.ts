/**
 * A function cannot pause while one of its tasks runs, and the loser of a race may run for ever. A workflow therefore polls its mailbox
 * meanwhile, and ends its waits for signals in memory, as it does its sleeps. It stores the same `resume` write as a wake-up would.
 *
 * Only a pause can ask a question, or end a wait in a node, task or subgraph. `LingeringLosers` makes one beside the losers that can outlive
 * it. If any other call delays such a pause for long, the run's log says why.
 */
import { type Interrupt, isGraphInterrupt } from "../graph/nodes/node-context.ts";
import { buildInterruptWrite } from "../records/checkpoints/pending-writes.ts";
import { warnInRunLog } from "../scope/write-log-line.ts";
import { type Call, isNeeded } from "./call.ts";
import type { CallRunner } from "./call-runner.ts";
import type { FunctionEnding } from "./ending/function-ending.ts";
import { attributeInterrupt } from "./identity/paused-calls.ts";
import { describeCall, manualSection } from "./identity/problems.ts";
import type { KernelState } from "./kernel-state.ts";
import { markPromiseRaces } from "./promise-races.ts";
import { LingeringLosers } from "./races/lingering-losers.ts";

const minPollMs = 250;
const maxPollMs = 2_000;
const warnAfterMs = 60_000;

export class DelayedPause {
  readonly #kernel: KernelState;
  readonly #ending: FunctionEnding;
  readonly #runner: CallRunner;
  #losers: LingeringLosers | undefined;
  #isPolling = false;
  #cancelWarning: (() => void) | undefined;

  constructor(kernel: KernelState, ending: FunctionEnding, runner: CallRunner) {
    this.#kernel = kernel;
    this.#ending = ending;
    this.#runner = runner;
  }

  /** Call this in each turn in which the function has nothing to get. */
  update(): void {
    const { attempt } = this.#kernel;
    if (!attempt.options.scope.waits || this.#kernel.dryCalls) return;
    this.#losers ??= new LingeringLosers(this.#kernel, this.#ending, () => this.#needsPause);
    this.#losers.update();
    if (attempt.outer) return;
    if (!this.#isPolling) this.#schedulePoll(minPollMs);
    if (!this.#cancelWarning && this.#needsPause) this.#cancelWarning = this.#after(warnAfterMs, () => this.#warn());
  }

  #schedulePoll(delayMs: number): void {
    const raised = this.#listWaits().flatMap((call) => this.#kernel.open.paused.get(call)!);
    this.#isPolling = raised.length > 0;
    if (!this.#isPolling) return;
    const nowMs = this.#kernel.attempt.options.scope.ports.clock.wallMs();
    const leftMs = raised.reduce((ms, { wait }) => Math.min(ms, (wait?.untilMs ?? nowMs + ms) - nowMs), delayMs);
    this.#after(leftMs > 0 ? leftMs : delayMs, async () => {
      const hasEndedWait = await this.#poll();
      this.#schedulePoll(hasEndedWait ? 1 : Math.min(maxPollMs, Math.max(minPollMs, 2 * delayMs)));
    });
  }

  /** Returns whether a wait has ended. */
  async #poll(): Promise<boolean> {
    const { attempt, open, position } = this.#kernel;
    const { scope, location, task } = attempt.options;
    if (this.#listWaits().length === 0) return false;
    // A failed read must not stop the running tasks. If the store is failing, their own writes find that out.
    if (!(await succeeds(scope.waits!.readSignals()))) return false;
    // An outcome that is on its way may decide a race against the wait, which must then take no signal.
    if (open.queue.size > 0 || open.held) return false;
    const raisedBy = (call: Call) => open.paused.get(call)!;
    const waits = this.#listWaits();
    const sleeps = [...open.paused.keys()].filter((call) => call.cancelTimer && isNeeded(call));
    const ended = scope.waits!.listEnded(markPromiseRaces([...waits, ...sleeps].flatMap(raisedBy), open.paused));
    const call = waits.find((each) => raisedBy(each).some(({ id }) => ended.includes(id)));
    if (!call) return false;
    // After a crash, the wait must still come before the tasks that have ended since.
    const order = { ...call.fields.order, seq: position.highestSeq + 0.5 };
    const placed = { slot: call.slot, fields: { ...call.fields, order } };
    const raised = raisedBy(call).map((each) => attributeInterrupt(attempt, [placed], each));
    const where = { ns: location.ns, checkpointId: location.checkpointId, taskId: task.id, path: task.path };
    const ending = scope.waits!.endWait(buildInterruptWrite(where, raised));
    ending.catch((thrown: unknown) => scope.cancellation.root.stop(thrown));
    this.#kernel.takeSeq(call);
    this.#runner.rerunAfter(call, ending);
    return await succeeds(ending);
  }

  /** The paused calls that the function needs, while running calls keep it from pausing. */
  #listBlocked(): Call[] {
    const { open } = this.#kernel;
    if (open.running.size === 0 || this.#ending.isClosed || this.#ending.isStopped) return [];
    return [...open.paused.keys()].filter((call) => !call.cancelTimer && isNeeded(call));
  }

  #listWaits(): Call[] {
    return this.#listBlocked().filter((call) => this.#canEndInMemory(call));
  }

  #canEndInMemory(call: Call): boolean {
    const { attempt, open } = this.#kernel;
    const isQuestion = ({ wait }: Interrupt) => wait?.kind === "deadline";
    if (!attempt.body || !attempt.isWorkflowFunction) return false;
    return call.rerun !== undefined && !open.paused.get(call)!.some(isQuestion);
  }

  get #needsPause(): boolean {
    const { open } = this.#kernel;
    if (isGraphInterrupt(this.#ending.thrown)) return open.running.size > 0 && !this.#ending.isStopped;
    return this.#listBlocked().some((call) => !this.#canEndInMemory(call));
  }

  #warn(): void {
    const { attempt, open } = this.#kernel;
    if (!this.#needsPause) {
      this.#cancelWarning = undefined;
      return;
    }
    const [running] = open.running;
    const text = `The run has to pause for a question or a wait, but ${describeCall(running!.request)} has kept it from that for ${warnAfterMs / 1_000} seconds. Give that call a timeout, and do not let it await an outer question or wait.`;
    warnInRunLog(attempt, `${text} See ${manualSection("replay-pause-delayed")}`);
  }

  #after(delayMs: number, run: () => void): () => void {
    return this.#kernel.attempt.options.scope.ports.timers.after(delayMs, run, { keepAlive: false });
  }
}

async function succeeds(work: Promise<unknown>): Promise<boolean> {
  return (await Promise.allSettled([work]))[0].status === "fulfilled";
}
