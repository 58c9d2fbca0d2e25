/** The worker's face to its callers: one session for each coordinator's link, and single executions. */

import { AgentmaticError, fromErrorValue } from "../errors.ts";
import { Backlog, both, eventBytes } from "../run/backlog.ts";
import { ofAccepted, throwOfService } from "../run/busy.ts";
import { Channel } from "../run/channel.ts";
import { unreadBytesMax } from "../run/events.ts";
import type {
  Dispatch,
  ExecuteFrame,
  NewRun,
  RunEnd,
  ToCoordinator,
  ToWorker,
  WorkerEndpoint,
  WorkerInfo,
} from "../run/link.ts";
import { acceptNew } from "./admission.ts";
import type { Follower } from "./feed.ts";
import { share, turnOf } from "./permits.ts";
import { Session } from "./session.ts";
import type { Slots } from "./slots.ts";

/** What says to a coordinator that its run lives, where there was nothing else to say. */
const sign: ExecuteFrame = { type: "events", events: [] };
/** Frames of one execution that wait for their reader. */
const executeBufferMax = 256;

export class Endpoint implements WorkerEndpoint {
  readonly #worker: Slots;
  readonly #sessions: Session[] = [];
  #turn = 0;

  constructor(worker: Slots) {
    this.#worker = worker;
    worker.onChange(() => this.#share());
  }

  async describe(): Promise<{ worker: WorkerInfo; draining: boolean }> {
    return { worker: this.#worker.info, draining: this.#worker.draining };
  }

  async *link(inbound: AsyncIterable<ToWorker>, signal: AbortSignal): AsyncIterable<ToCoordinator> {
    const session: Session = new Session(this.#worker, {
      // Where there is one for each, nobody has to wait for his turn.
      beat: () => this.#share(this.#worker.free < this.#greeted.length ? this.#turn + 1 : this.#turn),
      waiting: () => this.#share(turnOf(this.#greeted.indexOf(session), this.#greeted.length)),
    });
    this.#sessions.push(session);
    try {
      void session.read(inbound);
      signal.addEventListener("abort", () => session.close(), { once: true });
      if (signal.aborted) session.close();
      yield* session.frames();
    } finally {
      session.close();
      this.#sessions.splice(this.#sessions.indexOf(session), 1);
      this.#share();
    }
  }

  async *execute(run: NewRun | Dispatch, signal: AbortSignal): AsyncIterable<ExecuteFrame> {
    const frames = new Channel<ExecuteFrame>(executeBufferMax);
    let flow: Promise<void> | undefined;
    const backlog = new Backlog();
    const send = (frame: ExecuteFrame) => {
      backlog.add(bytesOf(frame));
      if (backlog.bytes > unreadBytesMax) {
        frames.close(new AgentmaticError("ResourceExhausted", `over ${unreadBytesMax} bytes of events were not read`));
      } else flow = frames.send(frame).catch(() => undefined);
    };
    const follower: Follower = {
      event: (event) => send({ type: "events", events: [event] }),
      end: (end) => {
        send(end);
        void flow?.then(() => frames.close());
      },
      flow: () => both(frames.size < executeBufferMax ? undefined : flow, backlog.flow()),
    };
    const taken =
      run.type === "dispatch"
        ? this.#worker.take(run, follower)
        : await acceptNew(this.#worker, run, follower, signal).catch(throwOfService);
    if ("status" in taken) {
      yield taken;
      return;
    }
    const { active, created } = "active" in taken ? taken : { active: taken, created: false };
    // A new run belongs to the caller who made it: without that one there is nobody to answer to.
    const onAbort = () => {
      if (created) active.stop.cancel();
      active.feed.leave(follower);
      backlog.clear();
      frames.close();
    };
    signal.addEventListener("abort", onAbort, { once: true });
    if (signal.aborted) onAbort();
    const dispatched = run.type === "dispatch";
    const silence = dispatched ? this.#breakSilence(frames) : () => {};
    try {
      for await (const frame of frames) {
        backlog.take(bytesOf(frame));
        // A coordinator is told how its attempt ended, and what becomes of the run is for it to say.
        if (frame.type === "end" && !dispatched) throwStopped(frame);
        yield frame;
      }
    } finally {
      silence();
      signal.removeEventListener("abort", onAbort);
      active.feed.leave(follower);
      backlog.clear();
    }
  }

  /** At once, which says that the run was taken, and then with each heartbeat until the returned function is called. */
  #breakSilence(frames: Channel<ExecuteFrame>): () => void {
    const { ports, heartbeatMs } = this.#worker;
    let cancel = () => {};
    const beat = () => {
      // What is unread says as much.
      if (frames.size === 0) frames.push(sign);
      cancel = ports.timers.after(heartbeatMs, beat);
    };
    beat();
    return () => cancel();
  }

  get #greeted(): readonly Session[] {
    return this.#sessions.filter(({ greeted }) => greeted);
  }

  /** Free slots are granted as permits, to those who have said who they are. */
  #share(turn = this.#turn): void {
    this.#turn = turn;
    const sessions = this.#greeted;
    const busy = sessions.map(({ hasRuns }) => hasRuns);
    const parts = share(this.#worker.free, busy, this.#turn);
    for (const [index, session] of sessions.entries()) session.permit(parts[index]!);
  }
}

function bytesOf(frame: ExecuteFrame): number {
  if (frame.type === "end") return 0;
  return frame.events.reduce((sum, event) => sum + eventBytes(event), 0);
}

/** A caller without a coordinator gets the reason instead of an end that is none. */
function throwStopped(end: RunEnd): void {
  if (end.status !== "queued") return;
  const error = end.error ? fromErrorValue(end.error) : new AgentmaticError("Unavailable", "the attempt broke off");
  throwOfService(ofAccepted(error, end.runId));
}
