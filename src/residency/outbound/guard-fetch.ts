/** Checks the requests of `fetch`. It follows redirects itself, because the runtime would send them unchecked. */

import { ambientRun } from "../ambient-run.ts";
import { langChainScope } from "../langchain/langchain-scope.ts";
import { checkAndRecordRequest, isGuarded } from "./check-request.ts";

type FetchInput = string | URL | Request;

// These follow https://fetch.spec.whatwg.org/#http-redirect-fetch.
const maxRedirects = 20;
const redirectStatuses = [301, 302, 303, 307, 308];
const bodyHeaders = ["content-encoding", "content-language", "content-location", "content-type", "content-length"];
const originHeaders = ["authorization", "proxy-authorization", "cookie", "host"];

/** The embedding endpoints of OpenAI and its imitators, Cohere, Ollama and Gemini. */
const embeddingPath = /\/embed(dings)?$|:(embedContent|batchEmbedContents)$/;

export function guardFetch(send: typeof fetch): typeof fetch {
  // A proxy keeps the properties that runtimes and frameworks put on `fetch`.
  return new Proxy(send, {
    apply: (_, receiver, args: [FetchInput, RequestInit?]) =>
      isGuarded() || isUndeclaredEmbedding(...args) ? fetchChecked(send, ...args) : Reflect.apply(send, receiver, args),
  });
}

/** A call to an embedding model is a model call, which is checked even while the guard is off. */
function isUndeclaredEmbedding(input: FetchInput, init?: RequestInit): boolean {
  if (!ambientRun()?.residency || langChainScope()?.isDeclared !== false) return false;
  const request = input instanceof Request ? input : undefined;
  const path = URL.parse(request?.url ?? String(input))?.pathname ?? "";
  return (init?.method ?? request?.method)?.toUpperCase() === "POST" && embeddingPath.test(path);
}

async function fetchChecked(send: typeof fetch, input: FetchInput, init?: RequestInit): Promise<Response> {
  if (init instanceof Request) return await fetchChecked(send, new Request(input, init));
  const request = typeof input === "object" && "url" in input ? input : undefined;
  let url = new URL(request?.url ?? String(input));
  // The caller may change its objects while the audit entry is written.
  let options: RequestInit = { ...init, headers: new Headers(init?.headers ?? request?.headers) };
  await checkAndRecordRequest(url);
  if ((options.redirect ?? request?.redirect ?? "follow") !== "follow") return await send(request ?? url.href, options);

  const unread = request?.body && !options.body ? request.clone() : undefined;
  options.redirect = "manual";
  let response = await send(request ?? url.href, options);
  if (!isRedirect(response)) return response;
  if (request) options = { method: request.method, signal: request.signal, ...options };
  if (unread) options.body = await unread.arrayBuffer();
  for (let redirects = 0; isRedirect(response); redirects++) {
    response.body?.cancel().catch(() => undefined);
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

function isRedirect({ status, headers }: Response): boolean {
  return redirectStatuses.includes(status) && headers.has("location");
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
