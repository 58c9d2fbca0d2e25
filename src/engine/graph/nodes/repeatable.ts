import { isThenable } from "../standard-schema.ts";
import { currentBody, outsideBody } from "./body-context.ts";

/**
 * Marks work in a workflow's body that is meant to happen again in every replay, such as taking a lock or reading a feature flag.
 * `run` may use the network, and it gets the real clock and real random values. Its result is not stored, so the next replay may get
 * another. Outside a workflow's body, this only calls `run`.
 *
 * @example
 * ```ts
 * const report = workflow("report", async (url: string, ctx) => {
 *   await repeatable(() => fetch(`${url}/heartbeat`));
 *   return await ctx.task("download", async () => (await fetch(url)).text());
 * });
 * const app = createApp({ graphs: { report } });
 * ```
 */
export function repeatable<T>(run: () => PromiseLike<T>): Promise<T>;
export function repeatable<T>(run: () => T): T;
export function repeatable(run: () => unknown): unknown {
  const body = currentBody();
  return outsideBody(() => {
    const result = run();
    if (!isThenable(result)) return result;
    // A query builder sends its query only when it is awaited, so it must be awaited outside the body too.
    const work = Promise.resolve(result);
    return body ? body.watchRepeatable(work) : work;
  });
}
