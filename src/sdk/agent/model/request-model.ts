/** Makes one model request from a node, with streaming, retries, rate limiting, tracing and usage accounting. */

import type { LanguageModelV4CallOptions, LanguageModelV4GenerateResult } from "@ai-sdk/provider";
import type { NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import { type SharedModelLimit, selectLimit } from "../../../engine/policy/rate-limit/limit-policy.ts";
import { type TimeoutPolicy, withTimeout } from "../../../engine/policy/timeout.ts";
import type { Price } from "../../../run/model-price.ts";
import { inDeclaredRegion } from "../../../run/residency/ambient-run.ts";
import { unwrapBlockedRequest } from "../../../run/residency/outbound/check-request.ts";
import { noSpan } from "../../../run/telemetry/tracing/tracing-interface.ts";
import { withoutClientKeys } from "../../../util/secrets/client-keys.ts";
import { addUsage, type Usage, usageOfCall } from "../usage/token-usage.ts";
import { AdaptedRequest, type ModelRequest } from "./adapt-request.ts";
import { callModel, type LanguageModel, normalizeResponse, openStream } from "./ai-sdk-version-adapter.ts";
import type { CallSettings } from "./call-settings.ts";
import { checkModelRegion } from "./check-model-region.ts";
import { hasFiles } from "./files/message-files.ts";
import { type Download, resolveFiles } from "./files/resolve-files.ts";
import { recordRequest, startModelSpan } from "./record-request.ts";
import { assembleResponse } from "./response/assemble-response.ts";
import type { AssistantMessageStream } from "./response/assistant-message-stream.ts";
import { reportWarnings } from "./response/report-warnings.ts";
import { type AssistantMessage, dropIncompleteCalls, toAssistantMessage } from "./response/to-assistant-message.ts";
import { RequestRetries, type RequestRetryOptions } from "./retry/request-retries.ts";

export interface ModelRequestOptions extends RequestRetryOptions {
  readonly model: LanguageModel;
  /** The region that hosts the model. Default: the region of its host in the host table. */
  readonly region?: string | undefined;
  readonly price?: Price | undefined;
  readonly settings?: CallSettings;
  readonly download?: Download | undefined;
  readonly sharedLimit?: SharedModelLimit | undefined;
  /** The timeout of one request while a fallback remains. */
  readonly fallbackTimeout?: TimeoutPolicy | undefined;
  /** Streams even without subscribers, so that each chunk resets the idle timeout. */
  readonly alwaysStream?: boolean;
  /** Hides the response from stream subscribers. Used for internal requests such as query rewriting. */
  readonly quiet?: boolean;
  /** Keeps the messages out of spans. A transcript quotes tool data as free text, which redaction paths cannot match. */
  readonly omitSpanContent?: boolean;
}

export interface ModelResponse {
  readonly message: AssistantMessage;
  readonly usage: Usage;
  readonly result: LanguageModelV4GenerateResult;
}

type Activity = Pick<NodeContext, "signal" | "heartbeat">;

/**
 * Calls the model and returns its response as a message with the stream's ID. The last attempt's error propagates.
 *
 * @throws `ResourceExhausted` if the provider keeps rate-limiting the request.
 * @throws `ResidencyViolation`, before sending anything, if the run may not use the model's region.
 */
export async function requestModel(
  target: ModelRequestOptions,
  request: ModelRequest,
  stream: AssistantMessageStream,
  context: NodeContext,
  timeout?: TimeoutPolicy,
): Promise<ModelResponse> {
  const { model, region, price, sharedLimit, alwaysStream, quiet } = target;
  if (context.residency) checkModelRegion(model, region, context);
  const { maxRetries, toolChoice: _toolChoice, activeTools: _activeTools, ...settings } = target.settings ?? {};
  const prompt = request.prompt.some(hasFiles) ? await resolveFiles(request.prompt, target, context) : request.prompt;
  const adapted = new AdaptedRequest(model, { ...request, prompt });
  const streams = !quiet && (alwaysStream || context.streamsMessages);
  const call = (activity: Activity) => {
    const options = { ...settings, ...adapted.options, abortSignal: activity.signal };
    return inDeclaredRegion(region, () =>
      streams ? streamResponse(model, options, stream, activity) : generateResponse(model, options),
    );
  };
  const send = () =>
    (timeout ? callWithTimeout(timeout, model, context, call) : call(context)).catch((thrown: unknown) => {
      throw withoutClientKeys(thrown, model);
    });
  const retries = new RequestRetries(target, maxRetries, context);
  let total: Usage | undefined;
  for (;;) {
    try {
      const permit = sharedLimit && (await context.limit(selectLimit(sharedLimit, context)));
      const span = startModelSpan(model, streams, context);
      const result = await (span === noSpan
        ? send()
        : recordRequest(span, target, { ...settings, ...adapted.options }, context, send));
      // Yield so that runs whose responses arrived together continue as a batch. With hundreds of concurrent runs, this
      // takes a third less time than continuing them one at a time.
      const others = context.ports.timers.turn?.();
      if (others) await others;
      const usage = usageOfCall(context, result.usage, price);
      const tokens = usage.inputTokens + usage.outputTokens;
      // If the provider reports no usage, the limiter keeps its estimate.
      if (tokens > 0) permit?.used(tokens);
      total = total ? addUsage(total, usage) : usage;
      if (adapted.adaptToResponse(result)) {
        stream.retract();
        continue;
      }
      const content = dropIncompleteCalls(result);
      const message = toAssistantMessage({ ...result, content, warnings: adapted.warningsOf(result) }, stream.id);
      stream.accept(content);
      if (message.warnings) reportWarnings(model, message.warnings, context);
      return { message, usage: total, result };
    } catch (thrown) {
      stream.retract();
      if (context.signal.aborted || !adapted.adaptToError(thrown))
        await retries.waitOrThrow(unwrapBlockedRequest(thrown));
    }
  }
}

function callWithTimeout<Result>(
  timeout: TimeoutPolicy,
  { modelId }: LanguageModel,
  { ports, signal, heartbeat }: NodeContext,
  call: (activity: Activity) => Promise<Result>,
): Promise<Result> {
  return withTimeout(timeout, { ports, signal, name: modelId }, (scope) =>
    call({
      signal: scope.signal,
      heartbeat: () => {
        scope.heartbeat();
        heartbeat();
      },
    }),
  );
}

async function generateResponse(
  model: LanguageModel,
  options: LanguageModelV4CallOptions,
): Promise<LanguageModelV4GenerateResult> {
  return normalizeResponse(model, await callModel(model, options));
}

async function streamResponse(
  model: LanguageModel,
  options: LanguageModelV4CallOptions,
  stream: AssistantMessageStream,
  { signal, heartbeat }: Activity,
): Promise<LanguageModelV4GenerateResult> {
  stream.startAttempt(model);
  const parts = await openStream(model, options);
  if (!parts) {
    const result = await generateResponse(model, options);
    signal.throwIfAborted();
    stream.writeContent(result.content);
    return result;
  }
  return await assembleResponse(parts, {
    signal,
    onPart: (part) => {
      heartbeat();
      stream.writePart(part);
    },
  });
}
