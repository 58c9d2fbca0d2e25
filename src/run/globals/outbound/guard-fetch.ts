/** Checks the requests of `fetch`. It follows redirects itself, because the runtime would send them unchecked. */

import { readProperty } from "../../../util/read-property.ts";
import { ambientRun } from "../../residency/ambient-run.ts";
import { checkAndRecordRequest, isGuarded } from "../../residency/outbound/check-request.ts";
import { langChainScope } from "../../residency/outbound/langchain-scope.ts";
import { followRedirects } from "./follow-redirects.ts";

type FetchInput = string | URL | Request;

const redirectStatuses = [301, 302, 303, 307, 308];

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
export function isUndeclaredEmbedding(input: FetchInput, init?: RequestInit): boolean {
  if (!ambientRun()?.residency || langChainScope()?.isDeclared !== false) return false;
  const request = input instanceof Request ? input : undefined;
  const path = URL.parse(request?.url ?? String(input))?.pathname ?? "";
  return (init?.method ?? request?.method)?.toUpperCase() === "POST" && embeddingPath.test(path);
}

async function fetchChecked(send: typeof fetch, input: FetchInput, init?: RequestInit): Promise<Response> {
  if (init instanceof Request) return await fetchChecked(send, new Request(input, init));
  const request = typeof input === "object" && "url" in input ? input : undefined;
  const url = new URL(request?.url ?? String(input));
  // The caller may change its objects while the audit entry is written.
  const options: RequestInit = { ...init, headers: new Headers(init?.headers ?? request?.headers) };
  await checkAndRecordRequest(url);
  // Bun takes a proxy as an option.
  const proxy = readProperty(init, "proxy");
  if (proxy) await checkAndRecordRequest(new URL(String(readProperty(proxy, "url") ?? proxy)));
  if ((options.redirect ?? request?.redirect ?? "follow") !== "follow") return await send(request ?? url.href, options);

  const unread = request?.body && !options.body ? request.clone() : undefined;
  options.redirect = "manual";
  const response = await send(request ?? url.href, options);
  if (!isRedirect(response)) return response;
  const resent = {
    ...(request && { method: request.method, signal: request.signal }),
    ...options,
    ...(unread && { body: await unread.arrayBuffer() }),
  };
  return await followRedirects(send, { url, options: resent, response }, isRedirect);
}

function isRedirect({ status, headers }: Response): boolean {
  return redirectStatuses.includes(status) && headers.has("location");
}
