/** Keeps a stream within a residency rule that another process may narrow at any moment. */

/** Events read ahead during one check. They share the next one, so a slow store delays tokens without throttling them. */
export const maxReadAhead = 256;

export interface EventCheck<Event> {
  /** Reads the current rule. Returns what the reader may see of the batch, or throws to end the stream. */
  filter(batch: readonly Event[]): Promise<readonly Event[]>;
  /** True for events that may hold a whole state; nothing is read ahead past one. */
  isLarge(event: Event): boolean;
}

/** Passes each event through a check that starts after the event has arrived. */
export function checkEachEvent<Event>(source: AsyncIterable<Event>, check: EventCheck<Event>): AsyncIterable<Event> {
  return {
    [Symbol.asyncIterator]() {
      const events = source[Symbol.asyncIterator]();
      const checked = checkBatches(events, check);
      // A generator's `finally` would not run before its first read, nor during a pending one.
      const close = () => void events.return?.().catch(() => undefined);
      return {
        next: () =>
          checked.next().catch((thrown: unknown) => {
            close();
            throw thrown;
          }),
        return() {
          close();
          return checked.return();
        },
      };
    },
  };
}

async function* checkBatches<Event>(
  events: AsyncIterator<Event>,
  { filter, isLarge }: EventCheck<Event>,
): AsyncGenerator<Event, void> {
  const unchecked: Event[] = [];
  let pending: Promise<IteratorResult<Event>> | undefined;
  for (;;) {
    if (unchecked.length === 0) {
      const first = await (pending ?? events.next());
      if (first.done) return;
      pending = undefined;
      unchecked.push(first.value);
    }
    const filtered = filter(unchecked.splice(0));
    const checkDone = filtered.then(() => undefined);
    while (unchecked.length < maxReadAhead) {
      pending ??= events.next();
      // The source's end or error stays in `pending` until the events before it are delivered.
      const next = await Promise.race([checkDone, pending.catch(() => undefined)]);
      if (!next || next.done) break;
      pending = undefined;
      unchecked.push(next.value);
      if (isLarge(next.value)) break;
    }
    yield* await filtered;
  }
}
