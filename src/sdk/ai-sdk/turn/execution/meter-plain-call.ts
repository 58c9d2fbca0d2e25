/** Holds the model calls that a turn does not store one by one, such as a sub-agent's, to the run's budget. */

import type {
  LanguageModelV4,
  LanguageModelV4CallOptions,
  LanguageModelV4GenerateResult,
  LanguageModelV4Middleware,
  LanguageModelV4StreamResult,
} from "@ai-sdk/provider";
import { AgentmaticError } from "../../../../errors.ts";
import { recordRequest, startModelSpan } from "../../../agent/model/record-request.ts";
import { assembleResponse } from "../../../agent/model/response/assemble-response.ts";
import { checkUsageReported } from "../../../agent/usage/budget.ts";
import { sendWithinBudget } from "../../../agent/usage/request-admission.ts";
import { findRunBudget, type RunBudget } from "../../../agent/usage/run-budget.ts";
import { usageOfCall } from "../../../agent/usage/token-usage.ts";
import type { Fields } from "../../durable/fields.ts";
import { enclosingTurn, type Turn } from "./turn.ts";

type PrepareStep = (step: Fields) => Fields | undefined | Promise<Fields | undefined>;

/** Returns the settings unchanged outside a turn, and in one without a budget. */
export function meterPlainCall(settings: Fields): Fields {
  const turn = enclosingTurn();
  const budget = turn && findRunBudget(turn.context);
  if (!budget) return settings;
  const prepare = (settings.prepareStep ?? settings.experimental_prepareStep) as PrepareStep | undefined;
  // Only here is each step's model known, since `prepareStep` may replace it.
  const prepareStep: PrepareStep = async (step) => {
    const prepared = await prepare?.(step);
    const { sdk } = turn.definition;
    const selected = prepared?.model ?? step.model;
    const provider = globalThis.AI_SDK_DEFAULT_PROVIDER ?? sdk.gateway;
    const model = (typeof selected === "string" ? provider.languageModel(selected) : selected) as LanguageModelV4;
    const middleware = createMeter(turn, budget, selected === step.model || selected === settings.model);
    return { ...prepared, model: sdk.wrapLanguageModel({ model, middleware }) };
  };
  return { ...settings, prepareStep };
}

function createMeter(turn: Turn, budget: RunBudget, isOwnModel: boolean): LanguageModelV4Middleware {
  const { context, definition } = turn;
  const priceOf = (model: LanguageModelV4) => {
    const { price } = definition.models;
    return typeof price === "function" ? price(model) : isOwnModel ? price : undefined;
  };
  const send = async (
    { model, params }: { model: LanguageModelV4; params: LanguageModelV4CallOptions },
    streams: boolean,
    request: () => Promise<LanguageModelV4GenerateResult>,
  ) => {
    const price = priceOf(model);
    try {
      const result = await sendWithinBudget(context, {
        accounts: await budget.readAccounts(),
        request: params,
        models: [{ price, settings: params }],
        signal: params.abortSignal ?? context.signal,
        // The span stores the usage, so that it still counts after a recovery.
        send: () => recordRequest(startModelSpan(model, streams, context), { model, price }, params, context, request),
        usageOf: ({ usage }) => usageOfCall(context, usage, price),
      });
      checkUsageReported(result.usage);
      return result;
    } catch (thrown) {
      // The turn must fail even if the SDK turns the error into a part, or the tool catches it.
      if (AgentmaticError.is(thrown, "BudgetExceeded")) turn.budget.error ??= thrown;
      throw thrown;
    }
  };
  return {
    specificationVersion: "v4",
    wrapGenerate: (call) => send(call, false, async () => await call.doGenerate()),
    wrapStream(call) {
      const opened = Promise.withResolvers<LanguageModelV4StreamResult>();
      let isOpen = false;
      const read = async () => {
        const { stream, ...rest } = await call.doStream();
        const [forSdk, forMeter] = stream.tee();
        isOpen = true;
        // The next step must not start before this one is counted.
        opened.resolve({ ...rest, stream: forSdk.pipeThrough(new TransformStream({ flush: () => counted })) });
        return await assembleResponse(forMeter, { signal: call.params.abortSignal ?? context.signal });
      };
      const counted: Promise<void> = send(call, true, read).then(
        () => undefined,
        (thrown: unknown) => {
          // Once the stream is open, the SDK reports its failure itself.
          if (!isOpen) opened.reject(thrown);
          else if (AgentmaticError.is(thrown, "FailedPrecondition")) turn.halt(thrown);
        },
      );
      return opened.promise;
    },
  };
}
