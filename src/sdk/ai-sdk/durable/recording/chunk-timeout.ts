/**
 * Applies the SDK's `timeout.firstChunkMs` and `timeout.chunkMs` to the provider's stream. The SDK itself would take the parts that
 * are withheld until the response is stored for a model that has gone silent.
 */
import type { LanguageModelV4StreamPart } from "@ai-sdk/provider";
import { isObject } from "../../../../run/request/field-validators.ts";
import type { CallRecorder } from "./call-recorder.ts";

export function omitChunkTimeouts(timeout: unknown): unknown {
  if (!isObject(timeout)) return timeout;
  const { firstChunkMs: _first, chunkMs: _next, ...rest } = timeout;
  return rest;
}

export class ChunkTimeout {
  readonly #limits: { readonly firstChunkMs?: number; readonly chunkMs?: number };
  readonly #recorder: CallRecorder;
  #cancelTimer: (() => void) | undefined;

  /** Starts waiting for the first chunk. */
  constructor(timeout: unknown, recorder: CallRecorder) {
    this.#limits = isObject(timeout) ? timeout : {};
    this.#recorder = recorder;
    this.#restart("First chunk", this.#limits.firstChunkMs);
  }

  onPart(part: LanguageModelV4StreamPart): void {
    const isOutput = "delta" in part ? part.delta !== "" : ["file", "reasoning-file", "tool-call"].includes(part.type);
    if (isOutput) this.#restart("Chunk", this.#limits.chunkMs);
    else if (part.type === "finish" || part.type === "error") this.stop();
  }

  stop(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
  }

  #restart(label: string, limitMs: number | undefined): void {
    this.stop();
    if (limitMs == null) return;
    this.#cancelTimer = this.#recorder.context.ports.timers.after(limitMs, () =>
      this.#recorder.abort(new DOMException(`${label} timeout of ${limitMs}ms exceeded`, "TimeoutError")),
    );
  }
}
