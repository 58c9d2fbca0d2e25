import { subscribe } from "node:diagnostics_channel";
import type { Server, ServerResponse } from "node:http";

/**
 * Observes the requests of this process's `node:http` servers, because frameworks do not hand their server to a boot hook.
 * See https://nodejs.org/api/diagnostics_channel.html#event-httpserverrequeststart.
 */
export class HostRequests {
  readonly #servers: Set<Server> = new Set();
  readonly #responses: Set<ServerResponse> = new Set();
  #isRetiring = false;

  constructor() {
    subscribe("http.server.request.start", (message) => {
      const { server, response } = message as { server: Server; response: ServerResponse };
      if (!this.#servers.has(server)) this.#servers.add(server.once("close", () => this.#servers.delete(server)));
      this.#responses.add(response.once("close", () => this.#responses.delete(response)));
      if (this.#isRetiring) response.shouldKeepAlive = false;
    });
  }

  get open(): number {
    return this.#responses.size;
  }

  /** Makes each connection end with its response, so that clients send their next request to another replica. */
  retireConnections(): void {
    this.#isRetiring = true;
    for (const response of this.#responses) if (!response.headersSent) response.shouldKeepAlive = false;
  }

  closeServers(): void {
    for (const server of this.#servers) if (server.listening) server.close();
  }

  /** A closing server would otherwise wait out the keep-alive time of a response that had already begun. */
  closeIdleConnections(): void {
    for (const server of this.#servers) if (!server.listening) server.closeIdleConnections();
  }
}
