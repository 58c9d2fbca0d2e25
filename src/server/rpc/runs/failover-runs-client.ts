/**
 * A runs client that repeats calls and resumes streams when a server goes away.
 *
 * With a list of coordinators it fails over between them. It then assigns run IDs before the first attempt, so a resent
 * request cannot create a duplicate.
 *
 * A single address may lead to a load balancer or a restarting server. It gets the same retries after its server has
 * announced a shutdown, and one retry after a lost response, so that a wrong address still fails at once. Once the
 * address has proved to be right, waits and streams also outlast a crash of its server.
 */
import { AgentmaticError, type ErrorCode } from "../../../errors.ts";
import { type Ports, sleep } from "../../../ports.ts";
import { forward, forwardStream, interceptCalls } from "../../../run/api/middleware.ts";
import { withRetryKey } from "../../../run/api/repair/retry-keys.ts";
import type { RunsApi } from "../../../run/api/runs-api.ts";
import { withRetryRunId, withRetryThreadId } from "../../../run/errors/idempotent-retry-advice.ts";
import { isShutdownError } from "../../../run/errors/shutdown-error.ts";
import { type BackoffPolicy, exponentialDelayMs } from "../../../util/backoff.ts";
import { abortError, connectionLostError, isConnectionLostError, isServerResponse } from "../conversion/errors.ts";

/**
 * The limit on passes over all coordinators. With backoff they take about ten seconds, enough to replace a frozen Raft
 * leader.
 */
const maxPasses = 14;
/** A wait or stream with a single address tries for about a minute, because no other server can take it over. */
const maxRestartPasses = 64;
/** A call that has been open for this long gets a fresh count of tries, so that it can outlast many restarts. */
const stableConnectionMs = 10_000;
const retryBackoff: BackoffPolicy = { initialMs: 100, maxMs: 1_000 };
const unknownOutcomeCodes: readonly ErrorCode[] = ["Unavailable", "DeadlineExceeded", "Cancelled"];

/** The retry state of one call. */
interface RetryState {
  tries: number;
  /** The last error that a server sent, which is more informative than a connection failure. */
  serverError?: AgentmaticError;
  /** True if the call waits for a run or streams its events. */
  readonly followsRun: boolean;
  sentAtMs: number;
  expectsRestart?: boolean;
}

/** Calls are no longer repeated once `closed` has aborted. */
export function createFailoverRuns(
  target: RunsApi | readonly RunsApi[],
  { clock, ids, timers }: Pick<Ports, "clock" | "ids" | "timers">,
  closed?: AbortSignal,
): Required<RunsApi> {
  const isSingle = !Array.isArray(target);
  const clients = [target].flat();
  let clientIndex = 0;
  let hasReachedServer = false;
  const current = () => clients[clientIndex % clients.length]!;
  const firstAttempt = (followsRun: boolean): RetryState => ({ tries: 1, followsRun, sentAtMs: clock.monotonicMs() });

  /** Moves to the next coordinator. Rethrows if the error is not `Unavailable` or the retries are used up. */
  const failOver = async (from: RunsApi, thrown: unknown, attempt: RetryState, signal: AbortSignal | undefined) => {
    if (!AgentmaticError.is(thrown, "Unavailable") || closed?.aborted) throw thrown;
    const hasServerStopped = isShutdownError(thrown) || isConnectionLostError(thrown);
    if (hasServerStopped && clock.monotonicMs() - attempt.sentAtMs >= stableConnectionMs) attempt.tries = 1;
    attempt.expectsRestart ||=
      hasServerStopped || (attempt.followsRun && hasReachedServer && !isServerResponse(thrown));
    if (isSingle && !attempt.expectsRestart && (attempt.tries > 1 || isServerResponse(thrown))) throw thrown;
    if (thrown.retryAfterMs !== undefined) attempt.serverError = thrown;
    const tries = attempt.tries++;
    const maxTries = isSingle && attempt.followsRun ? maxRestartPasses : clients.length * maxPasses;
    if (tries >= maxTries) throw attempt.serverError ?? thrown;
    // A concurrent call may already have switched coordinators.
    if (current() === from) clientIndex++;
    const passes = Math.floor(tries / clients.length);
    if (tries % clients.length !== 0) return;
    const pauseMs = exponentialDelayMs(retryBackoff, passes - 1);
    // An abort during backoff throws the same error as an abort during a call.
    await sleep(timers, pauseMs, signal).catch((reason: unknown) => Promise.reject(abortError(reason)));
    if (closed?.aborted) throw thrown;
  };
  const withFailover = async <T>(
    signal: AbortSignal | undefined,
    call: (runs: RunsApi) => Promise<T>,
    followsRun = false,
  ): Promise<T> => {
    for (const attempt = firstAttempt(followsRun); ; attempt.sentAtMs = clock.monotonicMs()) {
      const runs = current();
      try {
        return await call(runs);
      } catch (thrown) {
        await failOver(runs, thrown, attempt, signal);
      }
    }
  };
  /** Finds a reachable coordinator, then sends a non-idempotent call to it once. */
  const once = <T>(signal: AbortSignal | undefined, call: (runs: RunsApi) => Promise<T>): Promise<T> =>
    withFailover(signal, async (runs) => {
      await runs.workers(signal).catch((thrown: unknown) => {
        // Tenants and callers without `read` may not list workers, but the denial shows that the coordinator is up.
        if (!AgentmaticError.is(thrown, "PermissionDenied")) throw thrown;
      });
      return runs;
    }).then(call);
  /** Creates a run or thread. If an attempt may have succeeded, `addId` puts its ID in the error for a safe retry. */
  const create = async <T>(
    signal: AbortSignal | undefined,
    call: (runs: RunsApi) => Promise<T>,
    addId: (error: AgentmaticError) => AgentmaticError,
  ): Promise<T> => {
    let tries = 0;
    try {
      return await withFailover(signal, (runs) => {
        tries++;
        return call(runs);
      });
    } catch (thrown) {
      // An invalid request failed on every attempt. Other errors prove nothing about earlier attempts.
      if (!AgentmaticError.is(thrown) || thrown.code === "InvalidArgument") throw thrown;
      throw tries > 1 || unknownOutcomeCodes.includes(thrown.code) ? addId(thrown) : thrown;
    }
  };

  return interceptCalls({
    async unary(call) {
      const { retry } = call.operation;
      if (isSingle) {
        const send = (runs: RunsApi) => forward(runs, call);
        const isRepeatable = retry === "safe" || (retry !== "never" && retry !== "threadId" && call.request[retry]);
        const result = await (isRepeatable ? withFailover(call.signal, send, call.name === "wait") : send(current()));
        hasReachedServer = true;
        return result;
      }
      const creates = retry === "runId" || retry === "newThreadId";
      // An empty ID counts as absent on the wire, so each coordinator would generate a different one.
      const given = creates ? { ...call.request, [retry]: call.request[retry] || undefined } : call.request;
      const request = withRetryKey({ ...call, request: given }, ids);
      const send = (runs: RunsApi) => forward(runs, { ...call, request });
      const isUnsafe = retry === "never" || (retry === "confirm" && !request.confirm);
      if (!creates) return await (isUnsafe ? once(call.signal, send) : withFailover(call.signal, send));
      const addId = retry === "runId" ? withRetryRunId : withRetryThreadId;
      return await create(call.signal, send, (error) => addId(error, request[retry]!));
    },
    async *stream({ request, ...call }) {
      const { signal } = call;
      for (let attempt = firstAttempt(true); ; attempt.sentAtMs = clock.monotonicMs()) {
        const runs = current();
        try {
          for await (const frame of forwardStream(runs, { ...call, request })) {
            attempt = firstAttempt(true);
            if (frame.type === "event" && frame.id !== "") request = { ...request, after: frame.id };
            yield frame;
            if (frame.type === "end") return;
          }
          if (signal?.aborted) return;
          throw connectionLostError(`The event stream closed before run ${request.runId} ended. Join the run again.`);
        } catch (thrown) {
          try {
            await failOver(runs, thrown, attempt, signal);
          } catch (final) {
            // A stream ends normally when its signal aborts, even between two connections.
            if (signal?.aborted && final !== thrown) return;
            throw final;
          }
        }
      }
    },
  });
}
