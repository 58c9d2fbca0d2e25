/**
 * `useStream` of SDK 1.11 takes the next end on either of its two connections for that of the run it has just started.
 * A server cannot order two connections, so a test must not act while an earlier end is still on its way.
 */
import { until } from "../../support/wait.ts";

export interface RunEndTracker {
  /** The page's `fetch`. Its subscriptions wait for its first command, so that no replay can cross that command. */
  readonly send: typeof fetch;
  /** Resolves once both connections have delivered an end that is new since the previous call. */
  waitForRunEnd(): Promise<void>;
}

export function trackRunEnds(send: typeof fetch): RunEndTracker {
  const firstCommand = Promise.withResolvers<void>();
  const seen = new Set<string>();
  const ended = new Set<string>();
  const recordEnds = (connection: string) =>
    new TransformStream<Uint8Array, Uint8Array>({
      transform(batch, output) {
        output.enqueue(batch);
        for (const [id] of new TextDecoder().decode(batch).matchAll(/^id: .*:end$/gm)) {
          if (!seen.has(connection + id)) ended.add(connection);
          seen.add(connection + id);
        }
      },
    });
  return {
    async send(url, init) {
      if (String(url).endsWith("/commands")) return await send(url, init).finally(firstCommand.resolve);
      if (!String(url).endsWith("/events")) return await send(url, init);
      await firstCommand.promise;
      const response = await send(url, init);
      return new Response(response.body?.pipeThrough(recordEnds(String(init?.body))), response);
    },
    async waitForRunEnd() {
      await until(() => ended.size === 2, { what: "the run's end on both connections" });
      ended.clear();
      // The SDK parses an end in microtasks, and then acts on it in a zero-delay timer.
      await new Promise(setImmediate);
      await new Promise((resolve) => setTimeout(resolve));
    },
  };
}
