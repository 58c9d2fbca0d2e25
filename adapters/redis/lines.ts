/** Work on one thread goes one after the other, in the order in which it was handed in; that on others goes beside it. */
export class Lines {
  readonly #tails: Map<string, Promise<void>> = new Map();

  run<T>(line: string, work: () => Promise<T>): Promise<T> {
    const before = this.#tails.get(line);
    const result = before ? before.then(work) : work();
    const leave = () => {
      if (this.#tails.get(line) === tail) this.#tails.delete(line);
    };
    const tail = result.then(leave, leave);
    this.#tails.set(line, tail);
    return result;
  }
}
