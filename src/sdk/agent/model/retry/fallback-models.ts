/** Sends a request to an agent's other models when its first one fails, within the run's residency rule. */

import type { NodeContext } from "../../../../engine/graph/nodes/node-context.ts";
import type { TimeoutPolicy } from "../../../../engine/policy/timeout.ts";
import { checkNames, invalid, type OptionNames } from "../../../../errors.ts";
import { checkPrice, type Price } from "../../../../run/model-price.ts";
import { isObject } from "../../../../run/request/field-validators.ts";
import {
  findClientRegion,
  findRoutedZone,
  isTransferClient,
} from "../../../../run/residency/outbound/client-endpoint.ts";
import { allowsRegion } from "../../../../run/residency/rule.ts";
import { checkRegionName } from "../../tools/tool.ts";
import type { ModelRequest } from "../adapt-request.ts";
import { checkModel, type LanguageModel } from "../ai-sdk-version-adapter.ts";
import { mergeCallSettings, type ProviderSettings, providerSettingNames, readCallSettings } from "../call-settings.ts";
import { isPromptRejection, toLogFields } from "../classify-model-errors.ts";
import { type ModelRequestOptions, type ModelResponse, requestModel } from "../request-model.ts";
import type { AssistantMessageStream } from "../response/assistant-message-stream.ts";

/** A model to use instead of the agent's own. It inherits the agent's call settings, except for `headers`. */
export interface AlternativeModel extends ProviderSettings {
  model: LanguageModel;
  /** The region that hosts the model. Default: the region of its host in `AGENTMATIC_HOST_REGIONS`. */
  region?: string;
  /** The model's token prices. Defaults to the agent's `price`. */
  price?: Price;
}

export const alternativeModelNames: OptionNames<AlternativeModel> = {
  ...providerSettingNames,
  model: true,
  region: true,
  price: true,
};

/** While another model is available, a rate limit is not worth a long wait. */
const maxWaitBeforeFallbackMs = 5_000;
/** Node's `fetch` gives up on a silent server after the same time, so no request that could succeed there is cut short. */
const defaultFallbackTimeout: TimeoutPolicy = { idleTimeout: 300_000 };
const maxTimeoutMs = 86_400_000;

/**
 * Tries each model that the run may use, in order and with its own retries. If all fail, it throws the last error, or
 * the first rejection of the prompt, which the caller may be able to repair.
 *
 * @throws `ResidencyViolation` if the run may use none of the models.
 */
export async function requestWithFallbacks(
  models: readonly [ModelRequestOptions, ...ModelRequestOptions[]],
  request: ModelRequest,
  stream: AssistantMessageStream,
  context: NodeContext,
): Promise<ModelResponse> {
  const { residency, runId } = context;
  const allowed = residency
    ? models.filter(
        ({ model, region = findClientRegion(model) }) =>
          (isTransferClient(model) && !findRoutedZone(model)) ||
          [region, findRoutedZone(model) ?? region].every((each) => allowsRegion(residency, each ?? "")),
      )
    : models;
  if (allowed.length <= 1) return await requestModel(allowed[0] ?? models[0], request, stream, context);
  const errors: unknown[] = [];
  for (const options of allowed) {
    try {
      if (options === allowed.at(-1)) return await requestModel(options, request, stream, context);
      const timeout = options.fallbackTimeout ?? defaultFallbackTimeout;
      return await requestModel(withShortWait(options), request, stream, context, timeout);
    } catch (thrown) {
      if (context.signal.aborted) throw thrown;
      const fields = { runId, model: options.model.modelId, ...toLogFields(thrown) };
      context.ports.logger?.log("warn", "Model request failed", fields);
      errors.push(thrown);
    }
  }
  throw errors.find(isPromptRejection) ?? errors.at(-1);
}

/** Returns the timeout of a step in which each of its models may use up `timeout`. */
export function toStepTimeout(timeout: TimeoutPolicy, modelCount: number): TimeoutPolicy {
  const { runTimeout, idleTimeout } = timeout;
  const scale = (limitMs: number) => Math.min(limitMs * modelCount, maxTimeoutMs);
  return {
    ...timeout,
    ...(runTimeout !== undefined && { runTimeout: scale(runTimeout) }),
    ...(idleTimeout !== undefined && { idleTimeout: scale(idleTimeout) }),
  };
}

function withShortWait(options: ModelRequestOptions): ModelRequestOptions {
  if (options.rateLimit === false) return options;
  return { ...options, rateLimit: { maxWaitMs: maxWaitBeforeFallbackMs, ...options.rateLimit } };
}

/** Redirects request options to another model. The region and the headers, which may hold credentials, stay behind. */
export function switchModel<Options extends ModelRequestOptions>(
  options: Options,
  { model, region, price = options.price, ...overrides }: AlternativeModel,
): Options {
  const { headers: _headers, ...inherited } = options.settings ?? {};
  return { ...options, model, region, price, settings: mergeCallSettings(inherited, overrides) };
}

export function readFallbacks(fallbacks: unknown): readonly AlternativeModel[] {
  if (!Array.isArray(fallbacks)) throw invalid("fallbacks", "must be a list of models");
  return fallbacks.map((entry, index) => readAlternativeModel(entry, `fallbacks[${index}]`));
}

/** Accepts a model, or a model with its settings. Throws `InvalidArgument`. */
export function readAlternativeModel(value: unknown, field: string): AlternativeModel {
  if (!isObject(value) || "doGenerate" in value) return { model: checkModel(value, field) };
  const alternative = value as unknown as AlternativeModel;
  checkNames(`${field}.`, alternative, alternativeModelNames);
  checkModel(alternative.model, `${field}.model`);
  checkRegionName(alternative.region, `${field}.region`);
  checkPrice(alternative.price, `${field}.price`);
  readCallSettings(alternative, `${field}.`);
  return alternative;
}
