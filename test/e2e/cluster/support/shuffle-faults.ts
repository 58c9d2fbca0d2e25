/** Yields every fault kind once per cycle, in random order. */
export function* shuffleFaults<Kind>(kinds: readonly Kind[], random: () => number): Generator<Kind, never> {
  for (;;) {
    const left = [...kinds];
    while (left.length > 0) yield left.splice(Math.floor(random() * left.length), 1)[0]!;
  }
}
