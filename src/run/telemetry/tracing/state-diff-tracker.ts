/** Lets a node span record what changed in the state instead of all of it. */

type Values = Readonly<Record<string, unknown>>;

/** Computes which parts of a node's input changed since the previous superstep. */
export class StateDiffTracker {
  readonly #full: boolean;
  /** The state before the previous superstep. */
  #before: Values = {};
  /** The writes of the previous superstep, if an earlier run attempt executed it. */
  #loaded: Values | undefined;

  constructor(full: boolean) {
    this.#full = full;
  }

  /**
   * Starts from a stored checkpoint. `written` is undefined for an input checkpoint, whose whole state counts as new.
   */
  load(written: Values | undefined): void {
    this.#loaded = written;
  }

  follow(before: Values): void {
    this.#before = before;
    this.#loaded = undefined;
  }

  of(state: Values): Values {
    return this.#full ? state : (this.#loaded ?? changesOf(state, this.#before));
  }
}

/** Returns the changed channels. For an array that grew, it returns only the appended items. */
function changesOf(values: Values, before: Values): Values {
  const changes: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(values)) {
    const old = before[name];
    if (!Object.is(value, old)) changes[name] = appendedItems(value, old) ?? value;
  }
  return changes;
}

function appendedItems(value: unknown, old: unknown): object | undefined {
  if (!Array.isArray(value) || !Array.isArray(old) || old.length === 0 || value.length <= old.length) return undefined;
  const samePrefix = Object.is(value[0], old[0]) && Object.is(value[old.length - 1], old.at(-1));
  return samePrefix ? { [`[${old.length}:]`]: value.slice(old.length) } : undefined;
}
