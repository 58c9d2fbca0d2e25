/** Keeps an MCP client usable across server restarts. */

import { readProperty } from "../../../util/read-property.ts";
import { sessionLostError } from "../tools/session-lost-error.ts";

interface Closable {
  close?(): unknown;
}

export class McpConnection<Client extends Closable> {
  readonly #connect: (() => Promise<Client>) | undefined;
  #client: Client;
  #reconnecting: Promise<Client> | undefined;
  /** Closing a client fails its pending requests, so a replaced client stays open until they have settled. */
  readonly #pendingRequests: Set<Promise<unknown>> = new Set();

  constructor(client: Client, connect: (() => Promise<Client>) | undefined) {
    this.#client = client;
    this.#connect = connect;
  }

  /**
   * Sends a request. If the session or its token has expired, the server cannot have executed it, so it is sent again
   * in a new session.
   *
   * @throws `Unavailable` if the session is gone and cannot be replaced.
   */
  async request<Result>(send: (client: Client) => Promise<Result>): Promise<Result> {
    const client = this.#client;
    try {
      return await this.#track(send(client));
    } catch (thrown) {
      if (!isStaleSession(thrown) && !(this.#connect && isUnauthorized(thrown))) throw thrown;
      if (!this.#connect)
        throw sessionLostError("pass mcpTools() a function that connects, so it can reconnect", thrown);
      if (client === this.#client) this.#reconnecting ??= this.#reconnect(this.#connect);
    }
    try {
      return await this.#track(send((await this.#reconnecting) ?? this.#client));
    } catch (thrown) {
      throw isStaleSession(thrown) ? sessionLostError("the server also rejected a new session", thrown) : thrown;
    }
  }

  /** Closes a client once the pending requests have settled. A later request connects again. */
  close(client: Client = this.#client): void {
    Promise.allSettled(this.#pendingRequests)
      .then(() => client.close?.())
      .catch(() => undefined);
  }

  async #reconnect(connect: () => Promise<Client>): Promise<Client> {
    const stale = this.#client;
    try {
      this.#client = await connect();
    } catch (thrown) {
      throw sessionLostError("reconnecting failed, and the next call will try again", thrown);
    } finally {
      this.#reconnecting = undefined;
    }
    if (stale !== this.#client) this.close(stale);
    return this.#client;
  }

  async #track<Result>(request: Promise<Result>): Promise<Result> {
    this.#pendingRequests.add(request);
    try {
      return await request;
    } finally {
      this.#pendingRequests.delete(request);
    }
  }
}

/** The specification answers an unknown session with HTTP 404, but many servers use 400. */
function isStaleSession(thrown: unknown): boolean {
  const message = String(readProperty(thrown, "message"));
  if (message === "Not connected") return true;
  const status = httpStatusOf(thrown);
  return status === 404 || (status === 400 && /session|not initialized/i.test(message));
}

/** A client with an auth provider throws its own error class, which does not always set `name`. */
function isUnauthorized(thrown: unknown): boolean {
  return httpStatusOf(thrown) === 401 || (thrown instanceof Error && thrown.constructor.name === "UnauthorizedError");
}

function httpStatusOf(thrown: unknown): number | undefined {
  const message = String(readProperty(thrown, "message"));
  // A JSON-RPC error can have any code, but it shows that the server executed the request.
  if (!/^(Streamable HTTP error: )?(Error POSTing|Server returned 401)/.test(message)) return undefined;
  return Number(
    readProperty(readProperty(thrown, "data"), "status") ??
      readProperty(thrown, "code") ??
      /HTTP (\d+)/.exec(message)?.[1],
  );
}
