/** Implements `durableCall`. */

import type { NodeContext } from "../../../../engine/graph/nodes/node-context.ts";
import { AgentmaticError } from "../../../../errors.ts";
import { addUsage, initialUsage, type Usage } from "../../../agent/usage/token-usage.ts";
import type { DurableModelOptions } from "../check-settings.ts";
import type { Fields } from "../fields.ts";
import { loadAiSdk } from "../load-ai-sdk.ts";
import { CallRecorder, settle, unwrap } from "./call-recorder.ts";
import { wrapSettings } from "./wrap-settings.ts";

/** The usage of the finished calls in each node, which share its run's budget. */
const usageByNode: WeakMap<NodeContext, Usage> = new WeakMap();

export async function recordDirectCall<Result>(
  context: NodeContext,
  options: DurableModelOptions & { readonly id: string },
  call: (wrap: <Settings extends object>(settings: Settings) => Settings) => Result,
): Promise<Awaited<Result>> {
  const sdk = await loadAiSdk();
  const halted = Promise.withResolvers<never>();
  let recorder: CallRecorder | undefined;
  const wrap = <Settings extends object>(settings: Settings): Settings => {
    if (recorder)
      throw new AgentmaticError(
        "InvalidArgument",
        "wrap: serves one call. Use a durableCall with its own id for each.",
      );
    const { model, abortSignal, experimental_transform: transforms } = settings as Fields;
    const seed = `${context.idempotencyKey}/${options.id}`;
    recorder = new CallRecorder({ ...options, sdk, seed, ownModel: model }, context, usageByNode.get(context));
    recorder.halted.catch(halted.reject);
    const signals = [context.signal, recorder.signal, (abortSignal as AbortSignal | undefined) ?? []].flat();
    return {
      ...wrapSettings(settings as Fields, recorder),
      abortSignal: AbortSignal.any(signals),
      experimental_transform: recorder.echoes.removeBefore(transforms),
    } as Settings;
  };
  try {
    const end = await Promise.race([halted.promise, settle(() => call(wrap), context)]);
    if ("error" in end) await Promise.race([halted.promise, recorder?.recordThrown(end.error)]);
    return unwrap(end);
  } finally {
    recorder?.close();
    if (recorder) usageByNode.set(context, addUsage(usageByNode.get(context) ?? initialUsage(context), recorder.usage));
  }
}
