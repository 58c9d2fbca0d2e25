/** Tells whether calls are made together, with no `await` between them, as by `items.map(work)`. */
export class SynchronousPass {
  #isOpen = false;

  /** True from `open` until the code that called it has returned or reached an `await`. */
  get isOpen(): boolean {
    return this.#isOpen;
  }

  open(): void {
    if (this.#isOpen) return;
    this.#isOpen = true;
    // Fake timers can replace `queueMicrotask`.
    void Promise.resolve().then(() => {
      this.#isOpen = false;
    });
  }
}
