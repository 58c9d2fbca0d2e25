import { AgentmaticError } from "../../../src/errors.ts";

/**
 * An event stream fails on purpose to make its client reconnect, as when its token has expired. Hono's server would print a stack trace
 * for that, so the returned response calls `destroy` instead of failing.
 */
export function breakStreamQuietly(response: Response, destroy: (error: Error) => void): Response {
  if (!response.headers.get("content-type")?.startsWith("text/event-stream") || !response.body) return response;
  const reader = response.body.getReader();
  const source: UnderlyingDefaultSource<Uint8Array> = {
    async pull(controller) {
      try {
        const { done, value } = await reader.read();
        if (done) controller.close();
        else controller.enqueue(value);
      } catch (thrown) {
        if (!AgentmaticError.is(thrown) || !thrown.retryable) throw thrown;
        destroy(thrown);
      }
    },
    cancel: (reason) => reader.cancel(reason),
  };
  return new Response(new ReadableStream(source, { highWaterMark: 0 }), response);
}
