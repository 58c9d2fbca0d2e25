import { checkLoopbackHost } from "../../../src/http/check-loopback-host.ts";
import { toErrorResponse } from "../../../src/http/error-response.ts";
import { type Address, isLoopback } from "../network/address.ts";
import type { RequestListener } from "./call-limiter.ts";
import { createFetchListener } from "./fetch-listener.ts";
import { isConsolePath, serveConsoleFile } from "./web-console-files.ts";

interface Port {
  readonly address: Address;
  readonly access?: unknown;
  readonly tls?: unknown;
}

/** Adds the web console to a port. If only the loopback address protects the port, it also stops DNS rebinding. */
export function withConsole(api: RequestListener, { address, access, tls }: Port): RequestListener {
  const files = createFetchListener(serveConsoleFile);
  const checksHost = !access && !tls && isLoopback(address.host);
  return (request, response) => {
    const { host } = request.headers;
    try {
      if (checksHost && host !== undefined) checkLoopbackHost(new Headers({ host }));
    } catch (thrown) {
      return void createFetchListener(() => toErrorResponse(thrown))(request, response);
    }
    if (isConsolePath(request.url?.split("?", 1)[0] ?? "")) void files(request, response);
    else api(request, response);
  };
}
