/** Implements `TaskOptions.concurrency` for the tasks of one function. Tasks of one name start in the order of their calls. */
import type { Call } from "./call.ts";

interface TaskQueue {
  readonly active: Set<Call>;
  readonly waiting: Map<Call, () => void>;
}

export class TaskLimiter {
  readonly #queues: Map<string, TaskQueue> = new Map();

  /** Calls `start` once the task is within its limit. */
  add(call: Call, start: () => void): void {
    const { name } = call.request;
    const queue = this.#queues.get(name) ?? { active: new Set(), waiting: new Map() };
    this.#queues.set(name, queue);
    queue.waiting.set(call, start);
    startWaiting(queue);
  }

  /** Gives the task's place to the next one. Does nothing for a call that has no place. */
  release(call: Call): void {
    const queue = this.#queues.get(call.request.name);
    if (queue?.active.delete(call)) startWaiting(queue);
  }

  /** Removes the tasks that have not started, and returns them. */
  clear(): Call[] {
    const waiting = [...this.#queues.values()].flatMap((queue) => [...queue.waiting.keys()]);
    for (const queue of this.#queues.values()) queue.waiting.clear();
    return waiting;
  }
}

function startWaiting({ active, waiting }: TaskQueue): void {
  for (const [call, start] of waiting) {
    if (active.size >= call.request.concurrency!) return;
    waiting.delete(call);
    active.add(call);
    start();
  }
}
