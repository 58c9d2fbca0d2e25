import { systemPorts } from "../../ports.ts";
import { type Reauthorize, watchRevocation } from "../../run/auth/watch-credential-revocation.ts";

/** Breaks off an event stream once `reauthorize` rejects. Its run continues, as after any lost connection. */
export function endStreamOnRevocation(response: Response, reauthorize: Reauthorize): Response {
  if (!response.body || !response.headers.get("content-type")?.startsWith("text/event-stream")) return response;
  const { signal, stop } = watchRevocation(reauthorize, systemPorts.timers);
  const { readable, writable } = new TransformStream();
  response.body.pipeTo(writable, { signal }).then(stop, stop);
  return new Response(readable, response);
}
