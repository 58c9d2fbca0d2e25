/**
 * Decides whether the replay of a direct call repeats its failed model requests. It does by default, because the application may
 * have caught the error and acted on it. It skips them if a retry succeeded, or if they failed the node that is now continued.
 */

/** Runs a durable call of the enclosing node. */
type RunTask = (name: string, id: string, run: () => Promise<unknown>) => Promise<unknown>;

/** How a series of consecutive failures ended. */
interface SeriesEnd {
  readonly length: number;
  /** Whether `durableCall` threw. Otherwise a retry succeeded. */
  readonly isThrown: boolean;
}

const endCall = "model failures ended";
const throwCall = "model failure";

export class ModelFailures {
  readonly #runTask: RunTask;
  /** The failures since the last response. `endId` is the ID under which their end can be stored. */
  #series: { readonly endId: string; length: number } | undefined;
  #failuresToSkip = 0;

  constructor(runTask: RunTask) {
    this.#runTask = runTask;
  }

  /** Returns whether the failure of the request with this key goes to the SDK. */
  async onFailure(key: string, isReplayed: boolean): Promise<boolean> {
    if (!this.#series && this.#failuresToSkip === 0) {
      if (isReplayed) await this.#loadSeries(key);
      else this.#series = { endId: `${key}0`, length: 0 };
    }
    if (this.#series) this.#series.length++;
    else this.#failuresToSkip--;
    return this.#series !== undefined;
  }

  async onResponse(): Promise<void> {
    await this.#endSeries(false);
  }

  /** Makes the call's error a failed task, which the engine replays if the node catches the error and forgets otherwise. */
  async onThrown(error: unknown): Promise<void> {
    const endId = await this.#endSeries(true);
    if (endId) await this.#runTask(throwCall, endId, () => Promise.reject(error));
  }

  async #endSeries(isThrown: boolean): Promise<string | undefined> {
    if (!this.#series) return undefined;
    const { endId, length } = this.#series;
    this.#series = undefined;
    await this.#runTask(endCall, endId, async (): Promise<SeriesEnd> => ({ length, isThrown }));
    return endId;
  }

  /** Looking for a durable call's result stores one. So each replay that finds no end uses up an ID, and the end takes the next. */
  async #loadSeries(key: string): Promise<void> {
    for (let index = 0; !this.#series; index++) {
      const end = (await this.#runTask(endCall, `${key}${index}`, async () => {
        this.#series = { endId: `${key}${index + 1}`, length: 0 };
        return null;
      })) as SeriesEnd | null;
      if (!end) continue;
      if (end.isThrown) await this.#runTask(throwCall, `${key}${index}`, async () => null);
      this.#failuresToSkip = end.length;
      return;
    }
  }
}
