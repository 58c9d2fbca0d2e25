import { createServer, type Server } from "node:net";
import process from "node:process";
import { createSecret } from "../../adapters/host/auth/parent-authentication.ts";
import { environment, splitList } from "../../adapters/host/config/environment.ts";
import { type Address, formatAddress, parseAddress } from "../../adapters/host/network/address.ts";
import { bind } from "../../adapters/host/network/bind.ts";
import { announceApiUrl, selfKeyVariable, selfUrlVariable } from "../../adapters/host/network/self-calls.ts";
import type { Fetch } from "../../adapters/host/server/request-listener.ts";
import { type Listener, type ListenOptions, listen } from "../../adapters/host/server/rpc-server.ts";
import { checkSelfCallKey, verifyCallingRun } from "../../src/run/auth/calling-run.ts";
import { unauthenticatedError } from "../../src/run/auth/principal.ts";
import { copyRequest } from "../../src/server/http/copy-request.ts";
import { toErrorResponse } from "../../src/server/http/error-response.ts";
import { langGraphPath } from "./served-project.ts";

export interface LangGraphListenersOptions
  extends Pick<ListenOptions, "logger" | "tls" | "connectionsMax" | "clientConnectionsMax"> {
  /** The server's main address. */
  readonly listen: string;
  readonly rootListen: string | undefined;
  readonly hasLocalWorkers: boolean;
}

/**
 * The ports that serve the LangGraph API at their root: `--langgraph-listen`, and a private one for local workers. The
 * private port needs no TLS certificate, and stays open while the workers drain.
 */
export class LangGraphListeners {
  readonly selfCallKey: string = environment()[selfKeyVariable] || createSecret();
  readonly #options: LangGraphListenersOptions;
  readonly #api: PromiseWithResolvers<Fetch> = Promise.withResolvers();
  #mainAddress: Address;
  #reservation: Server | undefined;
  #root: Listener | undefined;
  #private: Listener | undefined;

  constructor(options: LangGraphListenersOptions) {
    checkSelfCallKey(selfKeyVariable, this.selfCallKey);
    this.#options = options;
    this.#mainAddress = parseAddress("listen", options.listen);
  }

  /** Binds the ports and puts their addresses in the environment. Call it before loading graphs or starting workers. */
  async open(): Promise<void> {
    const { listen: _main, rootListen, hasLocalWorkers, ...port } = this.#options;
    if (rootListen) {
      const address = parseAddress("--langgraph-listen", rootListen);
      this.#root = await listenAtRoot({ ...port, address }, (request) => this.#forward(request));
    }
    if (!hasLocalWorkers) return;
    if (this.#mainAddress.port === 0) {
      this.#reservation = createServer((socket) => socket.destroy());
      this.#mainAddress = await bind(this.#reservation, this.#mainAddress);
    }
    const loopback = { address: { host: "127.0.0.1", port: 0 }, logger: port.logger, callerShare: 1 };
    this.#private = await listenAtRoot(loopback, (request) => this.#forwardIfSigned(request).catch(toErrorResponse));
    const aliases = splitList(environment()[selfUrlVariable] ?? "");
    const urls = [
      `http://${formatAddress(this.#private.address)}`,
      ...aliases,
      this.#urlOf(this.#mainAddress) + langGraphPath,
    ];
    if (this.rootUrl) urls.push(this.rootUrl);
    Object.assign(process.env, { [selfUrlVariable]: urls.join(), [selfKeyVariable]: this.selfCallKey });
    announceApiUrl(urls.at(-1)!);
    if (!process.env.PORT || process.env.PORT === "0")
      process.env.PORT = String((this.#root?.address ?? this.#mainAddress).port);
  }

  get rootUrl(): string | undefined {
    return this.#root && this.#urlOf(this.#root.address);
  }

  /** Answers the requests that have been waiting. `api` expects paths under `langGraphPath`. */
  serve(api: Fetch): void {
    this.#api.resolve(api);
    // In a custom route, `new Client()` uses this instead of the network. Its requests are authenticated like any other.
    Reflect.set(globalThis, Symbol.for("langgraph_api:fetch"), (url: string | URL, init?: RequestInit) => {
      const request = new Request(url, init);
      return new URL(url).pathname.startsWith(`${langGraphPath}/`) ? api(request) : this.#forward(request);
    });
  }

  /** Returns the main address. Workers need it before the server listens, so a random port was held until now. */
  async takeMainAddress(): Promise<string> {
    const reservation = this.#reservation;
    if (reservation) await new Promise((resolve) => reservation.close(resolve));
    return formatAddress(this.#mainAddress);
  }

  async closeRoot(graceMs = 0): Promise<void> {
    await this.#root?.close({ graceMs });
    this.#root = undefined;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#reservation?.listening) this.#reservation.close();
    await Promise.all([this.closeRoot(), this.#private?.close()]);
  }

  async #forward(request: Request): Promise<Response> {
    const url = new URL(request.url);
    url.pathname = langGraphPath + url.pathname;
    return await (await this.#api.promise)(copyRequest(request, { url: url.href }));
  }

  /** The main port may rely on client certificates, which other users of this machine must not get around. */
  async #forwardIfSigned(request: Request): Promise<Response> {
    if (!verifyCallingRun(this.selfCallKey, request.headers, Date.now())) throw unauthenticatedError();
    return await this.#forward(request);
  }

  #urlOf({ host, port }: Address): string {
    const reachable = { "0.0.0.0": "127.0.0.1", "::": "::1" }[host] ?? host;
    return `${this.#options.tls ? "https" : "http"}://${formatAddress({ host: reachable, port })}`;
  }
}

function listenAtRoot(options: Omit<ListenOptions, "routes">, fetch: Fetch): Promise<Listener> {
  // The mounted API checks credentials and the Host header itself.
  return listen({ ...options, access: "open", routes: () => {}, mounts: { "/": fetch } });
}
