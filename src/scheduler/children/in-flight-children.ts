/** Counts the children that this process has admitted and not seen pause or end, by queue key and graph. */
export class InFlightChildren {
  readonly #groupById: Map<string, string> = new Map();
  readonly #counts: Map<string, number> = new Map();

  has(childId: string): boolean {
    return this.#groupById.has(childId);
  }

  count(queueKey: string, graph: string): number {
    return this.#counts.get(`${queueKey}\n${graph}`) ?? 0;
  }

  add(childId: string, queueKey: string, graph: string): void {
    this.delete(childId);
    const group = `${queueKey}\n${graph}`;
    this.#groupById.set(childId, group);
    this.#counts.set(group, this.count(queueKey, graph) + 1);
  }

  delete(childId: string): void {
    const group = this.#groupById.get(childId);
    if (group === undefined) return;
    this.#groupById.delete(childId);
    const count = this.#counts.get(group)! - 1;
    if (count > 0) this.#counts.set(group, count);
    else this.#counts.delete(group);
  }
}
