/** Multiplexes Submit and Wait calls on one stream, because setting up a separate RPC costs more than a trivial run. */
import type { MessageInitShape } from "@bufbuild/protobuf";
import type { Client } from "@connectrpc/connect";
import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { AsyncQueue } from "../../../run/events/async-queue.ts";
import { raceAbort } from "../../../util/concurrency/race-abort.ts";
import { withHeartbeats } from "../../../util/stream-keepalive.ts";
import { abortError, fromCallError, fromConnectError } from "../conversion/errors.ts";
import type {
  Answer,
  QuestionSchema,
  RunService,
  SubmitResponse,
  WaitResponse,
} from "../gen/agentmatic/v1/service_pb.ts";
import { batchFrames, type EventLoopYield } from "../streams/batch-frames.ts";
import { flatMapAsync } from "../streams/flat-map-async.ts";

export interface MultiplexOptions extends Pick<Ports, "clock" | "timers"> {
  /** Calls that are made before this resolves are batched into one message. */
  readonly turn?: EventLoopYield;
  /** Counts the connections that servers have retired. When it changes, new calls must use a new stream. */
  retired?(): number;
}

type MultiplexedRequest = MessageInitShape<typeof QuestionSchema>;
type Call = Extract<NonNullable<MultiplexedRequest["call"]>, { case: "submit" | "wait" }>;
interface Responses {
  readonly submit: SubmitResponse;
  readonly wait: WaitResponse;
}

/** The limit on requests waiting to be sent. */
const maxQueuedRequests = 4_096;
/** An idle stream closes after this long, so that it does not keep the process alive. */
const idleTimeoutMs = 50;
/** New calls use a new stream after this long, which lets servers drain and load balancers rebalance. */
const maxStreamAgeMs = 10_000;
/** Estimated size of a request without its input and settings. */
const requestOverheadBytes = 512;

export class MultiplexClient {
  readonly #client: Pick<Client<typeof RunService>, "converse">;
  readonly #options: MultiplexOptions;
  #stream: MultiplexStream | undefined;
  /** True if the server is too old to multiplex, or the client lacks the permissions for it. */
  #isUnsupported = false;

  constructor(client: Pick<Client<typeof RunService>, "converse">, options: MultiplexOptions) {
    this.#client = client;
    this.#options = options;
  }

  /** Returns undefined if multiplexing is unavailable. Throws the same errors as the unary call. */
  async call<Case extends Call["case"]>(
    call: Extract<Call, { case: Case }>,
    signal: AbortSignal | undefined,
  ): Promise<Responses[Case] | undefined> {
    if (signal?.aborted) throw abortError(signal.reason);
    if (this.#isUnsupported) return undefined;
    if (!this.#stream?.acceptsCalls) this.#stream = new MultiplexStream(this.#client, this.#options);
    const answer = await this.#stream.call(call, signal);
    if (answer.case === "error") throw fromCallError(answer.value);
    if (answer.case === call.case) return answer.value as Responses[Case];
    this.#isUnsupported = true;
    return undefined;
  }
}

class MultiplexStream {
  readonly #timers: MultiplexOptions["timers"];
  readonly #requests: AsyncQueue<MultiplexedRequest> = new AsyncQueue(maxQueuedRequests);
  readonly #pending: Map<number, PromiseWithResolvers<Answer["answer"]>> = new Map();
  readonly #isFresh: () => boolean;
  #count = 0;
  #cancelIdleTimer: () => void = () => {};

  constructor(client: Pick<Client<typeof RunService>, "converse">, options: MultiplexOptions) {
    const { clock, timers, turn } = options;
    const untilMs = clock.monotonicMs() + maxStreamAgeMs;
    const retired = options.retired?.();
    this.#isFresh = () => clock.monotonicMs() < untilMs && options.retired?.() === retired;
    this.#timers = timers;
    void this.#read(client, turn);
  }

  /** False if the next call needs a new stream. */
  get acceptsCalls(): boolean {
    return !this.#requests.closed && this.#isFresh();
  }

  async call(call: Call, signal: AbortSignal | undefined): Promise<Answer["answer"]> {
    const number = ++this.#count;
    const response = Promise.withResolvers<Answer["answer"]>();
    response.promise.catch(() => undefined);
    this.#pending.set(number, response);
    this.#cancelIdleTimer();
    try {
      await this.#requests.send({ number, call });
      return await (signal ? raceAbort(signal, response.promise) : response.promise);
    } catch (thrown) {
      if (!signal?.aborted) throw thrown;
      this.#requests.send({ number, call: { case: "leaving", value: {} } }).catch(() => undefined);
      throw abortError(signal.reason);
    } finally {
      this.#pending.delete(number);
      if (this.#pending.size === 0) this.#startIdleTimer();
    }
  }

  #startIdleTimer(): void {
    this.#cancelIdleTimer = this.#timers.after(this.#isFresh() ? idleTimeoutMs : 0, () => this.#requests.close());
  }

  async #read(client: Pick<Client<typeof RunService>, "converse">, turn: EventLoopYield | undefined): Promise<void> {
    // The client sends heartbeats too, because nginx times out an idle request body.
    const batches = withHeartbeats(batchFrames(this.#requests, bytesOf, turn), [], this.#timers);
    const messages = flatMapAsync(
      batches,
      (questions) => [{ questions: [...questions] }],
      (thrown) => thrown,
    )[Symbol.asyncIterator]();
    try {
      for await (const { answers } of client.converse({ [Symbol.asyncIterator]: () => messages })) {
        for (const { number, answer } of answers) this.#pending.get(number)?.resolve(answer);
      }
      this.#end(
        new AgentmaticError("Unavailable", "The server closed the stream before it responded. Retry the call."),
      );
    } catch (thrown) {
      this.#end(fromConnectError(thrown));
    }
    // The transport does not close the request iterator when the call ends.
    void messages.return?.();
  }

  #end(error: AgentmaticError): void {
    const isUnsupported = AgentmaticError.is(error, "Unsupported", "PermissionDenied");
    for (const { resolve, reject } of this.#pending.values()) {
      if (isUnsupported) resolve({ case: undefined });
      else reject(error);
    }
    this.#requests.close(error);
  }
}

function bytesOf({ call }: MultiplexedRequest): number {
  const { input, settings } = (call?.case === "submit" && call.value.encoded) || {};
  return requestOverheadBytes + (input?.length ?? 0) + (settings?.length ?? 0);
}
