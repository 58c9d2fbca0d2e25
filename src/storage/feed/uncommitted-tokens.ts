/** The token events that a coordinator has received since a run's last commit. They outlive a worker that dies at a stop. */
import { eventBytes } from "../../run/events/event-backpressure.ts";
import { eventAfter } from "../../run/events/packed-model-tokens.ts";
import type { EventKind, RunEvent } from "../../run/events/run-event.ts";
import { gapAffects } from "./notices.ts";

/** A hosted graph's tokens are custom events. */
const tokenKinds: readonly EventKind[] = ["messages", "custom"];
const maxBytes = 2 * 1024 * 1024;

export class UncommittedTokens {
  /** Has no holes: after a gap or overflow, nothing is added until the next commit. */
  events: RunEvent[] = [];
  #isPaused = false;
  #bytes = 0;
  #hasGap = false;

  add(event: RunEvent): void {
    const { kind, seq, ns, stamp } = event;
    if (kind === "retract" || (seq > 0 && ns === "")) this.#clear();
    if (kind === "gap") this.#hasGap ||= gapAffects(event, [this.events.at(-1)?.kind ?? "messages"]);
    if (!stamp || !tokenKinds.includes(kind) || this.#isPaused || this.#hasGap || this.#bytes > maxBytes) return;
    const added = eventAfter(event, this.events.at(-1)?.stamp);
    if (!added) return;
    this.events.push(added);
    this.#bytes += eventBytes(added);
  }

  /** Ignores events until the missed ones are replayed. */
  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    this.#isPaused = false;
  }

  #clear(): void {
    this.events = [];
    this.#bytes = 0;
    this.#hasGap = false;
  }
}
