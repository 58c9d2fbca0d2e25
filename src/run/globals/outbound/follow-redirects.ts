/** Follows redirects as https://fetch.spec.whatwg.org/#http-redirect-fetch describes, and checks each new request. */
import { checkAndRecordRequest } from "../../residency/outbound/check-request.ts";

const maxRedirects = 20;
const bodyHeaders = ["content-encoding", "content-language", "content-location", "content-type", "content-length"];
const originHeaders = ["authorization", "proxy-authorization", "cookie", "host"];

/** A request that was sent with `redirect: "manual"`, and its response. */
interface Exchange {
  readonly url: URL;
  readonly options: RequestInit;
  readonly response: Response;
}

export async function followRedirects(
  send: typeof fetch,
  first: Exchange,
  isRedirect: (response: Response) => boolean,
): Promise<Response> {
  let { url, options, response } = first;
  for (let redirects = 0; isRedirect(response); redirects++) {
    discardBody(response);
    if (redirects === maxRedirects) throw new TypeError(`fetch failed: more than ${maxRedirects} redirects`);
    const next = new URL(response.headers.get("location")!, url);
    if (!/^https?:$/.test(next.protocol)) throw new TypeError("fetch failed: redirected to a URL that is not HTTP(S)");
    await checkAndRecordRequest(next);
    options = redirectedOptions(options, response.status, next.origin !== url.origin);
    url = next;
    response = await send(url.href, options);
  }
  return Object.defineProperty(response, "redirected", { value: true, configurable: true });
}

/** The body of Bun's `node-fetch` is a Node stream. */
function discardBody({ body }: Response): void {
  if (typeof body?.cancel === "function") body.cancel().catch(() => undefined);
  else (body as { destroy?(): void } | null)?.destroy?.();
}

function redirectedOptions(options: RequestInit, status: number, isCrossOrigin: boolean): RequestInit {
  const method = options.method?.toUpperCase() ?? "GET";
  const becomesGet = status === 303 ? method !== "HEAD" : status <= 302 && method === "POST";
  const headers = new Headers(options.headers);
  for (const name of [...(becomesGet ? bodyHeaders : []), ...(isCrossOrigin ? originHeaders : [])])
    headers.delete(name);
  if (becomesGet) return { ...options, headers, method: "GET", body: null };
  if (Symbol.asyncIterator in Object(options.body))
    throw new TypeError("fetch failed: cannot resend a streamed body after a redirect");
  return { ...options, headers };
}
