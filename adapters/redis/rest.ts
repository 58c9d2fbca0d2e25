/** Redis over Upstash's REST by its own client. Calls of one turn go as one request. */
import { AgentmaticError, invalid } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import { type Lane, Refusal, type Reply, type ScriptCall, type Transport } from "./transport.ts";

type Redis = import("@upstash/redis").Redis;

export interface RestOptions {
  readonly url: string;
  readonly token: string;
  /** Milliseconds for one request. */
  readonly timeoutMs: number;
  readonly ports: Ports;
}

/** Requests at the same time; calls that come meanwhile go together in the next. */
const requestsMax = 8;
const requestCallsMax = 128;
/** A call that is more than this goes by itself: services have limits from 1 MB on. */
const requestBytesMax = 512 * 1024;

const encoder = new TextEncoder();

interface Waiting {
  readonly call: ScriptCall;
  readonly resolve: (reply: Reply) => void;
  readonly reject: (thrown: unknown) => void;
}

export class RestTransport implements Transport {
  readonly name = "Upstash Redis";
  readonly #options: RestOptions;
  #waiting: Waiting[] = [];
  #requests = 0;
  #scheduled = false;
  #redis: Promise<Redis> | undefined;
  #closed = false;
  readonly #inFlight: Set<AbortController> = new Set();
  /** Of the request that was begun last. */
  #cancelTimeout: () => void = () => {};

  constructor(options: RestOptions) {
    this.#options = options;
  }

  script(call: ScriptCall, _lane: Lane): Promise<Reply> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ call, resolve, reject });
      if (this.#scheduled) return;
      this.#scheduled = true;
      queueMicrotask(() => {
        this.#scheduled = false;
        this.#pump();
      });
    });
  }

  /** The client has no way to send any command as it is, and services do not let one look at their settings. */
  command(): Promise<never> {
    return Promise.reject(new Refusal("NOPERM over REST there are scripts only"));
  }

  async close(): Promise<void> {
    this.#closed = true;
    for (const controller of this.#inFlight) controller.abort(closed());
  }

  #pump(): void {
    while (this.#requests < requestsMax && this.#waiting.length > 0) {
      const batch = this.#take();
      this.#requests += 1;
      void this.#issue(batch).then(() => {
        this.#requests -= 1;
        this.#pump();
      });
    }
  }

  #take(): Waiting[] {
    // One alone goes whatever its size, and need not be encoded twice.
    if (this.#waiting.length === 1) return this.#waiting.splice(0);
    let bytes = 0;
    let count = 0;
    for (const { call } of this.#waiting) {
      bytes += encoder.encode(JSON.stringify([call.source, call.keys, call.args])).length;
      if (count >= requestCallsMax || (count > 0 && bytes > requestBytesMax)) break;
      count += 1;
    }
    return this.#waiting.splice(0, count);
  }

  /** Settles all of the batch. Never throws. */
  async #issue(batch: readonly Waiting[]): Promise<void> {
    let cancel = () => {};
    try {
      const pipeline = (await this.#open()).pipeline();
      for (const { call } of batch) {
        const [keys, args] = [[...call.keys], [...call.args]];
        if (call.source === undefined) pipeline.evalsha(call.sha, keys, args);
        else pipeline.eval(call.source, keys, args);
      }
      const answering = pipeline.exec<Reply[]>({ keepErrors: true });
      cancel = this.#cancelTimeout;
      const answers = await answering;
      batch.forEach(({ resolve, reject }, index) => {
        const answer = answers[index] as { result?: Reply; error?: string } | undefined;
        if (!answer) reject(new Error("the answer is shorter than the request"));
        else if (answer.error !== undefined) reject(new Refusal(answer.error));
        else resolve(answer.result ?? null);
      });
    } catch (thrown) {
      const reason = refusalOf(thrown) ?? thrown;
      for (const { reject } of batch) reject(reason);
    } finally {
      cancel();
    }
  }

  #open(): Promise<Redis> {
    if (this.#closed) return Promise.reject(closed());
    this.#redis ??= this.#make();
    return this.#redis;
  }

  async #make(): Promise<Redis> {
    // Loaded only where it is used: most stores are others.
    const { Redis } = await import("@upstash/redis");
    const { url, token, timeoutMs, ports } = this.#options;
    const signal = () => {
      const controller = new AbortController();
      const late = () => controller.abort(Object.assign(new Error("no answer in time"), { code: "TIMEOUT" }));
      const cancel = ports.timers.after(timeoutMs, late);
      this.#inFlight.add(controller);
      if (this.#closed) controller.abort(closed());
      this.#cancelTimeout = () => {
        cancel();
        this.#inFlight.delete(controller);
      };
      return controller.signal;
    };
    try {
      // All that is stored is UTF-8, so that answers need no base64. With `retry: false` the client of 1.39 sends a
      // request twice where the connection fails, and an admission must know of that.
      const plain = { retry: { retries: 0 }, responseEncoding: false, automaticDeserialization: false } as const;
      return new Redis({ url, token, signal, ...plain, enableTelemetry: false, enableAutoPipelining: false });
    } catch {
      throw invalid("url", "is not a URL of a Redis REST service");
    }
  }
}

function closed(): AgentmaticError {
  return new AgentmaticError("FailedPrecondition", "the Redis saver is closed");
}

/**
 * The service's own no to the whole request, which it has then not begun. All else, such as a 5xx of a proxy, says nothing
 * of what was done.
 */
function refusalOf(thrown: unknown): Refusal | undefined {
  if (!(thrown instanceof Error)) return undefined;
  // A gateway's no is a text or a page, of which only the words that tell are kept.
  const said =
    thrown.name === "UpstashJSONParseError" &&
    /(?<=body: |401 )unauthori[sz]ed|(request entity|request body|payload) too large/i.exec(thrown.message)?.[0];
  if (said) return new Refusal(said);
  if (thrown.name !== "UpstashError") return undefined;
  const text = thrown.message.replace(/,? command was:[\s\S]*$/, "");
  return /^(WRONGPASS|NOAUTH|NOPERM)\b|unauthori[sz]ed|max request size|limit exceeded|too large/i.test(text)
    ? new Refusal(text)
    : undefined;
}
