/** Finds the classes and symbols that the SDK's results need but that it does not export, by calling a model that sends nothing. */
import { findRawInputKey } from "../call-protocol.ts";
import type { AiSdk } from "../load-ai-sdk.ts";

export interface SdkInternals {
  readonly resultPrototype: object;
  readonly stepPrototype: object;
  /** The names of the fields of a `GenerateTextResult`. */
  readonly resultFields: readonly string[];
  readonly rawInputKey: symbol | undefined;
}

let internals: Promise<SdkInternals> | undefined;

export function probeSdk(sdk: AiSdk): Promise<SdkInternals> {
  internals ??= runProbe(sdk);
  return internals;
}

async function runProbe({ generateText, jsonSchema }: AiSdk): Promise<SdkInternals> {
  const doGenerate = async () => ({
    content: [{ type: "tool-call", toolCallId: "probe", toolName: "probe", input: "{}" }],
    finishReason: { unified: "stop" },
    usage: { inputTokens: {}, outputTokens: {} },
    warnings: [],
  });
  const result = await generateText({
    model: { specificationVersion: "v4", provider: "", modelId: "", supportedUrls: {}, doGenerate } as never,
    tools: { probe: { inputSchema: jsonSchema({ type: "object" }) } },
    prompt: ".",
    telemetry: { isEnabled: false },
  });
  const resultPrototype = Object.getPrototypeOf(result);
  const getters = Object.getOwnPropertyNames(resultPrototype).filter((name) => name !== "constructor");
  return {
    resultPrototype,
    stepPrototype: Object.getPrototypeOf(result.steps[0]),
    resultFields: [...getters, "steps", "totalUsage", "stoppedBy"],
    rawInputKey: findRawInputKey(result.toolCalls[0]!),
  };
}
