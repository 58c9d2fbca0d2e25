/** The runs that stay in a worker's memory without a slot while they wait for their children. */
import type { ParentSlot } from "../../engine/children/resident-parent.ts";
import type { Dispatch } from "../../run/worker-protocol-types.ts";

/** Further parents are suspended at once, or keep their slot if they cannot be. */
export const maxWaitingParents = 256;

export class WaitingParents {
  readonly #onChange: () => void;
  readonly #waiting: Set<ParentSlot> = new Set();
  /** The parents that have taken a slot again, which the worker may already have offered to a coordinator. */
  readonly #continued: Set<ParentSlot> = new Set();

  constructor(onChange: () => void) {
    this.#onChange = onChange;
  }

  get waiting(): number {
    return this.#waiting.size;
  }

  /** Counts the unfinished attempts that have released their slot, including those that have taken it again. */
  get size(): number {
    return this.#waiting.size + this.#continued.size;
  }

  /** Returns the slot of one attempt. Call `remove` when that ends. */
  createSlot({ hasConcurrencyLimit = false }: Dispatch, report: (isWaiting: boolean) => void): ParentSlot {
    const move = (from: Set<ParentSlot>, to: Set<ParentSlot>) => {
      from.delete(slot);
      to.add(slot);
      report(to === this.#waiting);
      this.#onChange();
    };
    const slot: ParentSlot = {
      hasConcurrencyLimit,
      release: () => {
        if (!this.#continued.has(slot) && this.size >= maxWaitingParents) return false;
        move(this.#continued, this.#waiting);
        return true;
      },
      retake: () => {
        if (this.#waiting.has(slot)) move(this.#waiting, this.#continued);
      },
    };
    return slot;
  }

  remove(slot: ParentSlot): void {
    this.#waiting.delete(slot);
    this.#continued.delete(slot);
  }
}
