/** Wraps the settings of a `generateText` or `streamText` call, so that the SDK's own loop runs over durable calls. */
import type { ModelMessage, TelemetryOptions } from "ai";
import { hashJson } from "../../../../run/request/metadata.ts";
import { checkSettings } from "../check-settings.ts";
import type { Fields } from "../fields.ts";
import { mapValues } from "../stored-values.ts";
import type { CallRecorder } from "./call-recorder.ts";
import { omitChunkTimeouts } from "./chunk-timeout.ts";
import { withApprovedGoneTools } from "./gone-tools.ts";
import { ModelRecorder } from "./model-recorder.ts";
import { type Prepare, recordPrepareStep } from "./record-overrides.ts";
import { recordConversion } from "./record-tool-input.ts";
import { recordRepair, wrapToolApproval } from "./wrap-approvals.ts";
import { wrapCallbacks, wrapTelemetry } from "./wrap-callbacks.ts";
import { wrapTool } from "./wrap-tool.ts";

export interface StepOptions {
  readonly stepNumber: number;
  readonly responseMessages: readonly ModelMessage[];
  readonly steps: readonly Fields[];
}

type Hook = (...args: Fields[]) => unknown;

/** @param beforeStep Is awaited between two steps, and returns the messages to add to the prompt. */
export function wrapSettings(
  given: Fields,
  recorder: CallRecorder,
  beforeStep?: (options: StepOptions) => Promise<readonly ModelMessage[]>,
): Fields {
  checkSettings(given);
  const settings = withApprovedGoneTools(given, recorder);
  const { tools, toolApproval, experimental_refineToolInput: refiners, stopWhen, _internal } = settings;
  const repair = (settings.repairToolCall ?? settings.experimental_repairToolCall) as Hook | undefined;
  const models = new ModelRecorder(recorder, settings);
  const idOfCall = ({ toolCall }: Fields) => String((toolCall as Fields).toolCallId);
  // A repair often has a model fill in the tool's schema. A replay skips that validation, so it must not be recorded.
  const withOwnTools = (options: Fields) => ({
    ...options,
    tools: mapValues(options.tools as Fields, (tool, name) => (tools as Fields)[name] ?? tool),
  });
  return {
    ...wrapCallbacks(settings, "settings", recorder),
    tools: tools && mapValues(tools as Record<string, object>, (tool, name) => wrapTool(name, tool, recorder)),
    toolApproval: wrapToolApproval(toolApproval, recorder),
    repairToolCall:
      repair &&
      ((options: Fields) => recordRepair(idOfCall(options), () => repair(withOwnTools(options)), settings, recorder)),
    experimental_refineToolInput:
      refiners &&
      mapValues(
        refiners as Record<string, Hook>,
        (refine, name) =>
          refine &&
          recordConversion("experimental_refineToolInput", name, recorder, (input) => refine(input as Fields)),
      ),
    stopWhen: stopWhen && wrapStopConditions([stopWhen].flat() as Hook[], recorder, beforeStep !== undefined),
    ...(recorder.isAgent && {
      experimental_download: models.repair.wrapDownload(settings.experimental_download as never),
    }),
    timeout: omitChunkTimeouts(settings.timeout),
    telemetry: wrapTelemetry((settings.telemetry ?? settings.experimental_telemetry) as TelemetryOptions, recorder),
    _internal: {
      generateId: () => recorder.generateId(),
      generateCallId: () => `call-${hashJson(recorder.options.seed, 24)}`,
      ...(_internal as Fields | undefined),
    },
    async prepareStep(given: StepOptions & Fields) {
      const added = (await beforeStep?.(given)) ?? [];
      const steered = added.length > 0 && { messages: [...(given.messages as ModelMessage[]), ...added] };
      const options: StepOptions & Fields = { ...given, ...steered };
      await recorder.startStep(options.stepNumber);
      if (!recorder.isCommitted && beforeStep) recorder.isReplaying = false;
      const overrides = settings.prepareStep && (await prepareStep(settings.prepareStep as Prepare, options, recorder));
      const { model = options.model, ...rest } = (overrides ?? {}) as Fields;
      // The SDK passes the resolved model, in which a string ID or an older specification can no longer be recognized.
      return {
        ...rest,
        ...(rest.messages == null && steered),
        model: models.wrap(model === options.model || model === null ? settings.model : model),
      };
    },
  };
}

/** An agent's decision to stop is not stored: a replay knows that the loop continued after each committed step. */
function wrapStopConditions(conditions: readonly Hook[], recorder: CallRecorder, commitsSteps: boolean): Hook {
  const isMet = async (options: Fields) => (await Promise.all(conditions.map((each) => each(options)))).some(Boolean);
  return (options) =>
    commitsSteps ? !recorder.isCommitted && isMet(options) : recorder.decide("stopWhen", "", () => isMet(options));
}

async function prepareStep(prepare: Prepare, options: Fields, recorder: CallRecorder): Promise<Fields> {
  const overrides = await recordPrepareStep(prepare, options, recorder);
  if (overrides.experimental_sandbox)
    await Promise.resolve(overrides)
      .then(checkSettings)
      .catch((thrown) => recorder.halt(thrown));
  return overrides;
}
