/** A stream that its producer fills without waiting for the reader, which may be absent or leave. */
export class PushStream<Item> {
  readonly readable: ReadableStream<Item>;
  #controller: ReadableStreamDefaultController<Item> | undefined;

  constructor(onCancel?: (reason: unknown) => void) {
    this.readable = new ReadableStream<Item>({
      start: (controller) => {
        this.#controller = controller;
      },
      cancel: (reason) => {
        this.#controller = undefined;
        onCancel?.(reason);
      },
    });
  }

  push(item: Item): void {
    this.#controller?.enqueue(item);
  }

  close(): void {
    this.#controller?.close();
    this.#controller = undefined;
  }

  fail(error: unknown): void {
    this.#controller?.error(error);
    this.#controller = undefined;
  }
}
