/**
 * Copies a request with another URL or body. `new Request(request, init)` would throw for the imitations of `Request`
 * that servers such as @hono/node-server and Next.js pass to their handlers.
 */
export function copyRequest(
  request: Request,
  changes: { url?: string; body?: ReadableStream<Uint8Array> | Uint8Array },
): Request {
  const { method, headers } = request;
  const { url = request.url, body = method === "GET" || method === "HEAD" ? null : request.body } = changes;
  const copy = new Request(url, { method, headers, body, duplex: "half" } as RequestInit);
  // On Node, a signal that is passed to the constructor stops following its source after garbage collection. It also
  // stays in a global registry, from where its listeners keep the request alive.
  return Object.defineProperty(copy, "signal", { get: () => request.signal });
}
