/** Decides whether a worker captures model calls. They are redacted by the same rules as traces. */

import type { WorkerOptions } from "../../../src/cluster/worker/options.ts";
import { invalid } from "../../../src/errors.ts";
import { createContentRecorder } from "../../../src/run/telemetry/tracing/content-recorder.ts";
import { ModelCallWriter } from "../../../src/storage/model-calls/model-call-writer.ts";
import type { Env } from "../config/environment.ts";
import { resolveContentOptions } from "../telemetry/content-options.ts";
import type { ServeWorkerOptions } from "./worker-options.ts";

/** Returns undefined if capture is off. Throws `InvalidArgument`. */
export function resolveModelCallCapture(
  options: Pick<ServeWorkerOptions, "captureModelCalls" | "telemetry">,
  env: Env,
): WorkerOptions["openModelCallSink"] {
  const isOn = options.captureModelCalls ?? readVariable(env);
  if (typeof isOn !== "boolean") throw invalid("captureModelCalls", "must be true or false");
  if (!isOn) return undefined;
  const redactor = createContentRecorder({ ...resolveContentOptions(env, options.telemetry), content: "full" })!;
  return (saver, spec, ports) => new ModelCallWriter(saver, spec, redactor, ports);
}

function readVariable({ AGENTMATIC_CAPTURE_MODEL_CALLS: text }: Env): boolean {
  if (!text || text === "true" || text === "false") return text === "true";
  throw invalid("AGENTMATIC_CAPTURE_MODEL_CALLS", 'must be "true" or "false"');
}
