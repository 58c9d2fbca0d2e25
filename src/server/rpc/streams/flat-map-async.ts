/**
 * Flat-maps an async iterable without reading ahead, which preserves the transport's backpressure. It is not a
 * generator, because closing a generator waits for its pending read, which never ends on an idle stream.
 */
export function flatMapAsync<From, To>(
  source: AsyncIterable<From>,
  map: (value: From) => readonly To[],
  mapError: (thrown: unknown) => unknown,
): AsyncIterable<To> {
  return {
    [Symbol.asyncIterator]() {
      const iterator = source[Symbol.asyncIterator]();
      let buffered: readonly To[] = [];
      let taken = 0;
      return {
        async next(): Promise<IteratorResult<To, undefined>> {
          try {
            while (taken === buffered.length) {
              const result = await iterator.next();
              if (result.done) return { done: true, value: undefined };
              buffered = map(result.value);
              taken = 0;
            }
            return { done: false, value: buffered[taken++]! };
          } catch (thrown) {
            closeIterator(iterator);
            throw mapError(thrown);
          }
        },
        async return(): Promise<IteratorResult<To, undefined>> {
          closeIterator(iterator);
          return { done: true, value: undefined };
        },
        // Connect requires this method on request streams, and calls it when a write fails.
        async throw(error: unknown): Promise<IteratorResult<To, undefined>> {
          closeIterator(iterator);
          throw error;
        },
      };
    },
  };
}

function closeIterator(iterator: AsyncIterator<unknown>): void {
  iterator.return?.().then(undefined, () => {});
}
