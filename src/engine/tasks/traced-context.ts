/**
 * Finds the running task in a runtime without `AsyncLocalStorage`. Each task's function is awaited by a function with a name of its
 * own, which V8's stack traces show after any chain of `await`s.
 */
import { captureTrace, readAllFrames, tracedTaskPrefix } from "../durable-calls/stack-trace.ts";

const traceFrames = 64;

export class TracedContext<Value> {
  readonly #running: Map<string, Value> = new Map();
  #count = 0;

  run<T>(value: Value, body: () => T): T {
    const result = body();
    if (!(result instanceof Promise)) return result;
    const name = tracedTaskPrefix + this.#count++;
    const awaitTask = async () => {
      try {
        return await result;
      } finally {
        this.#running.delete(name);
      }
    };
    this.#running.set(name, value);
    return Object.defineProperty(awaitTask, "name", { value: name })() as T;
  }

  getStore(): Value | undefined {
    const frames = this.#running.size > 0 ? readAllFrames(captureTrace(traceFrames)) : [];
    return frames.map((frame) => this.#running.get(frame.getFunctionName() ?? "")).find(Boolean);
  }
}
