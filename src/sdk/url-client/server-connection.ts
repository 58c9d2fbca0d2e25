/** Sends the calls of one graph to a server, over `fetch` alone. It keeps nothing open between calls. */

import { AgentmaticError, checkNames, invalid, isErrorCode, type OptionNames } from "../../errors.ts";
import { fromRunErrorValue } from "../../run/errors/serialize-error-cause.ts";
import { ambientRun } from "../../run/residency/ambient-run.ts";
import { regionHeader, unknownRegion } from "../../run/residency/cross-zone/redacted-runs-api.ts";
import {
  readDefaultRule,
  regionFromEnvironment,
  zonesFromEnvironment,
} from "../../run/residency/environment-settings.ts";
import {
  type DeclaredLocation,
  detectServerlessPlatform,
  explainHiddenLocation,
  verifyRegion,
} from "../../run/residency/platform-location.ts";
import { expandRule, type Residency } from "../../run/residency/rule.ts";
import { Zones } from "../../run/residency/zones.ts";
import { fromTaggedJson } from "../../storage/checkpoint/codec/from-tagged-json.ts";
import { encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import { isBuildPhase } from "../../util/is-build-phase.ts";
import { readServerEvents } from "../../util/read-server-events.ts";
import { type CallBody, type CallName, clientApiPath, type Frame } from "./protocol.ts";

/** Options for connecting to an agent or a graph through `agentmatic serve`. `region` defaults to `AGENTMATIC_REGION`. */
export interface ServerOptions extends DeclaredLocation {
  /** The server's HTTP or HTTPS URL, including any path that `runsFetch` is served under. It has no default. */
  readonly url: string;
  /** A bearer token with the permissions `read` and `run`, or a function that returns the current one. Default: none. */
  readonly token?: string | (() => string | Promise<string>) | undefined;
  /** Pins every run to this version. By default, each run gets a version that is deployed when it is submitted. */
  readonly version?: string | undefined;
  /** The request being handled, which is where Cloudflare reports the location. `chatHandler` uses its own. */
  readonly request?: Request | undefined;
  /** Replaces the global `fetch`, for example with a service binding's. */
  readonly fetch?: ((url: string, init: RequestInit) => Promise<Response>) | undefined;
}

export interface CallOptions {
  readonly signal?: AbortSignal | undefined;
  readonly request?: Request | undefined;
}

const optionNames: OptionNames<ServerOptions> = {
  url: true,
  token: true,
  version: true,
  region: true,
  trustRegion: true,
  request: true,
  fetch: true,
};

export class ServerConnection {
  readonly graphName: string;
  readonly #options: ServerOptions;
  readonly #parsedUrl: URL | undefined;
  readonly #zones: Zones = new Zones(zonesFromEnvironment());

  /** Throws `InvalidArgument`. */
  constructor(graphName: string, options: ServerOptions) {
    if (typeof graphName !== "string" || graphName === "") throw invalid("name", "must be a non-empty string");
    const isUrlDeferred = isBuildPhase() && options && !options.url;
    this.#parsedUrl = isUrlDeferred ? undefined : parseServerUrl(options?.url);
    checkNames("", options, optionNames);
    for (const name of ["version", "region"] as const)
      if (typeof (options[name] ?? "") !== "string") throw invalid(name, "must be a string");
    if (typeof options.token !== "function") checkToken(options.token);
    this.graphName = graphName;
    this.#options = options;
  }

  /** During a build, a missing URL fails only the calls. */
  get #url(): URL {
    return this.#parsedUrl ?? parseServerUrl(undefined);
  }

  /** Yields a call's values. Throws the server's error, or `Unavailable` if the connection breaks. */
  async *call(
    name: CallName,
    config: object,
    args: CallBody["args"],
    options?: CallOptions,
  ): AsyncGenerator<unknown, void> {
    const response = await this.send(name, config, args, options);
    const events = readServerEvents(response.body);
    try {
      for (;;) {
        const event = await events.next().catch((cause: unknown) => Promise.reject(this.lostConnectionError(cause)));
        if (event.done) throw this.lostConnectionError();
        if (!event.value.data) continue;
        const frame = fromTaggedJson(JSON.parse(event.value.data)) as Frame;
        if ("error" in frame) throw this.#withLocationAdvice(fromRunErrorValue(frame.error), options);
        if ("end" in frame) return;
        yield frame.value;
      }
    } finally {
      void events.return();
    }
  }

  /** Returns a successful response. Throws the server's error, or `Unavailable` if there is no answer. */
  async send(name: CallName, config: object, args: CallBody["args"], options: CallOptions = {}): Promise<Response> {
    const { version, fetch: send = fetch } = this.#options;
    const within = [readDefaultRule(), ambientRun()?.residency].filter((rule) => rule !== undefined);
    const call: CallBody = { graph: this.graphName, version, within, config: this.#withPlainRule(config), args };
    // This precedes every await, after which the caller may change its arguments.
    const body = encodeValue(call, "call") as Uint8Array<ArrayBuffer>;
    const token = typeof this.#options.token === "function" ? await this.#options.token() : this.#options.token;
    checkToken(token);
    const headers = {
      "content-type": "application/octet-stream",
      [regionHeader]: this.#verifyRegion(options) || unknownRegion,
      ...(token && { authorization: `Bearer ${token.trim()}` }),
    };
    const url = `${this.#url.href.replace(/\/+$/, "")}${clientApiPath}/${name}`;
    // A redirect could take the content to another region.
    const init = { method: "POST", headers, body, redirect: "manual", signal: options.signal ?? null } as const;
    const response = await (async () => await send(url, init))().catch((cause: unknown) => {
      throw AgentmaticError.is(cause) ? cause : this.lostConnectionError(cause);
    });
    if (!response.ok) throw this.#withLocationAdvice(await this.#readError(response), options);
    return response;
  }

  lostConnectionError(cause?: unknown): AgentmaticError {
    const text = `The connection to ${this.#url.origin} failed. Check the url, and that agentmatic serve is running`;
    return new AgentmaticError("Unavailable", text, { cause, details: { reason: "connection" } });
  }

  #verifyRegion({ request = this.#options.request }: CallOptions): string {
    const { trustRegion, region = regionFromEnvironment() } = this.#options;
    return verifyRegion({ region, trustRegion }, request, this.#zones);
  }

  /** The server sees only that the location is unknown, and not that a declared region was ignored. */
  #withLocationAdvice(error: AgentmaticError, options: CallOptions = {}): AgentmaticError {
    const platform = detectServerlessPlatform(options.request ?? this.#options.request);
    if (error.code !== "ResidencyViolation" || this.#verifyRegion(options)) return error;
    const hidden = explainHiddenLocation();
    if (!platform && !hidden) return error;
    const advice =
      hidden ||
      ` This process seems to run on ${platform}, which reports no usable location. On a machine of your own, as after "vercel env pull", set AGENTMATIC_REGION and AGENTMATIC_TRUST_REGION=true.`;
    return new AgentmaticError(error.code, `${error.message}${advice}`, { details: error.details });
  }

  /** A predicate cannot be sent, so it is applied to the regions that this process knows. */
  #withPlainRule(config: { readonly residency?: Residency }): object {
    const { residency } = config;
    return typeof residency === "function" ? { ...config, residency: expandRule(residency, this.#zones) } : config;
  }

  async #readError(response: Response): Promise<AgentmaticError> {
    const { status, headers } = response;
    const body = (await response.json().catch(() => undefined)) as { error?: Partial<AgentmaticError> } | undefined;
    const { code, message = "", details = {} } = body?.error ?? {};
    const retryAfterMs = Number(headers.get("retry-after")) * 1000;
    if (isErrorCode(code))
      return new AgentmaticError(code, message, { details, ...(retryAfterMs > 0 && { retryAfterMs }) });
    const text = `${this.#url.origin} responded with status ${status}. Check that url is the address of an up-to-date agentmatic serve`;
    const isTransient = status >= 500 || status === 429;
    return new AgentmaticError(isTransient ? "Unavailable" : "FailedPrecondition", text, { details: { status } });
  }
}

/** The URL is not echoed, because it may hold a password. */
function parseServerUrl(text: unknown): URL {
  const url = typeof text === "string" && URL.canParse(text) ? new URL(text) : undefined;
  if (!url || !/^https?:$/.test(url.protocol))
    throw invalid("url", 'must be the HTTP or HTTPS URL of agentmatic serve, such as "https://agents.example"');
  if (url.username || url.password || url.search || url.hash)
    throw invalid("url", "must have no credentials, query or fragment; pass credentials as token");
  return url;
}

/** `fetch` would quote an invalid header value in its error. */
function checkToken(token: unknown): void {
  if (token !== undefined && (typeof token !== "string" || !/^[!-~]*$/.test(token.trim())))
    throw invalid("token", "must be a string of printable ASCII characters without spaces");
}
