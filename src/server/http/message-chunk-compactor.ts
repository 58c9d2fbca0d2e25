/** Implements `format=compact`, in which a message's IDs and metadata are sent with its first token only. */

import type { JoinedEvent } from "../../run/api/runs-api.ts";
import { isObject } from "../../run/request/field-validators.ts";

export class MessageChunkCompactor {
  /** The previous event without its text, if it was a token. */
  #previous: string | undefined;

  /** Returns the event's `delta` if nothing else distinguishes it from the previous event. Pass every event. */
  abbreviate({ kind, attempt, ns, taskId, data }: JoinedEvent): string | undefined {
    const previous = this.#previous;
    this.#previous = undefined;
    if (kind !== "messages" || !Array.isArray(data)) return undefined;
    const [chunk, metadata]: readonly unknown[] = data;
    if (!isObject(chunk) || typeof chunk.delta !== "string") return undefined;
    this.#previous = JSON.stringify([attempt, ns, taskId, { ...chunk, delta: "" }, metadata]);
    return this.#previous === previous ? chunk.delta : undefined;
  }
}
