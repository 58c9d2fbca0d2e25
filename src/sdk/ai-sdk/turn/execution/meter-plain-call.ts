/** Counts the model calls that are not stored one by one, such as a sub-agent's, and holds them to their run's budgets. */

import type {
  LanguageModelV4,
  LanguageModelV4CallOptions,
  LanguageModelV4GenerateResult,
  LanguageModelV4Middleware,
  LanguageModelV4StreamResult,
} from "@ai-sdk/provider";
import type { TaskContext } from "../../../../engine/calls/task-context.ts";
import { findCallTracker, readCallAccounts } from "../../../../engine/calls/usage/call-accounts.ts";
import { currentContextOrNone } from "../../../../engine/graph/nodes/node-context.ts";
import type { TaskAttempt } from "../../../../engine/scope/task-attempt.ts";
import { AgentmaticError } from "../../../../errors.ts";
import { checkPrice, type Price } from "../../../../run/model-price.ts";
import { recordRequest, startModelSpan } from "../../../agent/model/record-request.ts";
import { assembleResponse } from "../../../agent/model/response/assemble-response.ts";
import { checkUsageReported } from "../../../agent/usage/budget.ts";
import { readCallPrice } from "../../../agent/usage/model-accounting.ts";
import { sendWithinBudget } from "../../../agent/usage/request-admission.ts";
import { usageOfCall } from "../../../agent/usage/token-usage.ts";
import type { Fields } from "../../durable/fields.ts";
import { loadAiSdk } from "../../durable/load-ai-sdk.ts";
import { enclosingTurn, type Turn } from "./turn.ts";

type PrepareStep = (step: Fields) => Fields | undefined | Promise<Fields | undefined>;

/** Returns the context of the run that is calling, unless the call was left behind by a run that has stopped. */
export function findMeteredContext(): TaskContext | undefined {
  const context = (currentContextOrNone() ?? enclosingTurn()?.context) as TaskContext | undefined;
  return context?.taskAttempt?.options.scope.cancellation.root.stopped === false ? context : undefined;
}

/** Returns the settings unchanged outside a run. */
export function meterPlainCall(settings: Fields): Fields {
  const context = findMeteredContext();
  // Only `wrapSettings` sets this function, for a call of `durable` or `durableCall`, which counts its own requests.
  if (!context || (settings._internal as Fields | undefined)?.generateCallId) return settings;
  const turn = enclosingTurn();
  const prepare = (settings.prepareStep ?? settings.experimental_prepareStep) as PrepareStep | undefined;
  // Only here is each step's model known, since `prepareStep` may replace it.
  const prepareStep: PrepareStep = async (step) => {
    const prepared = await prepare?.(step);
    const sdk = await loadAiSdk();
    const selected = prepared?.model ?? step.model;
    const provider = globalThis.AI_SDK_DEFAULT_PROVIDER ?? sdk.gateway;
    const model = (typeof selected === "string" ? provider.languageModel(selected) : selected) as LanguageModelV4;
    // The call's own price and a turn's plain one describe the call's model, and not one that `prepareStep` selects.
    const isReplaced = selected !== step.model && selected !== settings.model;
    const price =
      readCallPrice(prepared?.providerOptions ?? (isReplaced ? undefined : settings.providerOptions)) ??
      (isReplaced && typeof turn?.definition.models.price === "object" ? undefined : findPrice(context, model));
    checkPrice(price, "price");
    return { ...prepared, model: sdk.wrapLanguageModel({ model, middleware: createMeter(context, turn, price) }) };
  };
  return { ...settings, prepareStep };
}

/** Asks the enclosing agents, the nearest first. */
function findPrice(context: TaskContext, model: LanguageModelV4): Price | undefined {
  let price = findCallTracker(context.taskAttempt)?.priceOf?.(model);
  for (let each: TaskAttempt | undefined = context.taskAttempt; each && !price; each = each.outer)
    price = each.options.location.plan.models?.priceOf(model);
  return price;
}

function createMeter(
  context: TaskContext,
  turn: Turn | undefined,
  price: Price | undefined,
): LanguageModelV4Middleware {
  const { taskAttempt } = context;
  const send = async (
    { model, params }: { model: LanguageModelV4; params: LanguageModelV4CallOptions },
    streams: boolean,
    request: () => Promise<LanguageModelV4GenerateResult>,
  ) => {
    try {
      const accounts = await readCallAccounts(taskAttempt);
      const result = await sendWithinBudget(context, {
        accounts,
        request: params,
        models: [{ price, settings: params }],
        signal: params.abortSignal ?? context.signal,
        // The span stores the usage, so that it still counts after a recovery.
        send: () => recordRequest(startModelSpan(model, streams, context), { model, price }, params, context, request),
        usageOf: ({ usage }) => usageOfCall(context, usage, price),
      });
      const { calls, inputTokens, outputTokens, cost } = usageOfCall(context, result.usage, price);
      findCallTracker(taskAttempt)?.addCall?.({ calls, inputTokens, outputTokens, cost });
      if (accounts.length > 0) checkUsageReported(result.usage);
      return result;
    } catch (thrown) {
      // The turn must fail even if the SDK turns the error into a part, or the tool catches it.
      if (turn && AgentmaticError.is(thrown, "BudgetExceeded")) turn.budget.error ??= thrown;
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
          else if (AgentmaticError.is(thrown, "FailedPrecondition")) throw turn?.halt(thrown) ?? thrown;
        },
      );
      counted.catch(() => undefined);
      return opened.promise;
    },
  };
}
