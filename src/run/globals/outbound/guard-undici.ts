/**
 * Checks each request of undici, whatever its dispatcher, since a pooled connection may have been opened by another run.
 * On Node, that includes references to the original `fetch`. See https://undici.nodejs.org/#/docs/api/DiagnosticsChannel.
 */
import { findBuiltinModule } from "../../../util/optional-runtime-apis.ts";
import { checkRequest, isGuarded } from "../../residency/outbound/check-request.ts";
import { isUndeclaredEmbedding } from "./guard-fetch.ts";

interface UndiciRequest {
  readonly origin: string | URL;
  readonly method: string;
  readonly path: string;
  readonly aborted: boolean;
  /** Fails the request, which is then never written. Before undici 8, it is named `onError`. */
  onResponseError?(error: Error): void;
  onError?(error: Error): void;
}

interface DiagnosticsChannel {
  subscribe(name: string, listener: (message: { readonly request: UndiciRequest }) => void): void;
}

let isSubscribed = false;

export function guardUndici(): void {
  if (isSubscribed) return;
  isSubscribed = true;
  findBuiltinModule<DiagnosticsChannel>("node:diagnostics_channel")?.subscribe("undici:request:create", checkCreated);
}

function checkCreated({ request }: { readonly request: UndiciRequest }): void {
  const { origin, method, path, aborted } = request;
  // A request to a proxy names its real target in the path. The proxy itself is checked when its socket opens.
  const url = URL.parse(
    method === "CONNECT" ? `https://${path}` : path.startsWith("/") ? originOf(origin) + path : path,
  );
  if (aborted || !url || !(isGuarded() || isUndeclaredEmbedding(url, { method }))) return;
  const { error } = checkRequest(url);
  if (error) (request.onResponseError ?? request.onError)?.call(request, error);
}

function originOf(origin: string | URL): string {
  return String(origin).replace(/\/$/, "");
}
