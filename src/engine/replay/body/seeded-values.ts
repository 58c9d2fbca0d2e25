/** The random values that a body draws after one outcome. Programs make codes and tokens of them, so the seed is secret. */
import { findBuiltinModule } from "../../../util/optional-runtime-apis.ts";

interface Hashing {
  createHmac(algorithm: string, key: string): { update(text: string): { digest(encoding: "hex"): string } };
}

/** Never change these derivations: waiting runs depend on them. UUIDs have their own sequence, so `Math.random()` cannot shift them. */
export class SeededValues {
  readonly #seed: string;
  readonly #outcomeKey: string;
  #uuidCount = 0;
  #state: Uint32Array | undefined;

  constructor(seed: string, outcomeKey: string) {
    this.#seed = seed;
    this.#outcomeKey = outcomeKey;
  }

  /** Returns a UUID of version 4. */
  nextUuid(): ReturnType<Crypto["randomUUID"]> {
    const hex = this.#derive(`uuid/${this.#uuidCount++}`);
    const variant = "89ab"[Number.parseInt(hex[16]!, 16) >> 2];
    return `${hex.slice(0, 8)}-${hex.slice(8, 12)}-4${hex.slice(13, 16)}-${variant}${hex.slice(17, 20)}-${hex.slice(20, 32)}`;
  }

  /** Returns 53 random bits in [0, 1). Like `Math.random`, it is quick and not cryptographic. */
  nextRandom(): number {
    this.#state ??= Uint32Array.from(this.#derive("random").match(/.{8}/g)!, (word) => Number.parseInt(word, 16));
    return ((sfc32(this.#state) >>> 5) * 2 ** 26 + (sfc32(this.#state) >>> 6)) / 2 ** 53;
  }

  #derive(purpose: string): string {
    const hmac = findBuiltinModule<Hashing>("node:crypto")!.createHmac("sha256", this.#seed);
    return hmac.update(`${this.#outcomeKey}/${purpose}`).digest("hex");
  }
}

/** Advances Chris Doty-Humphrey's "small fast counting" generator, whose state is four words. */
function sfc32(state: Uint32Array): number {
  const [a, b, c, counter] = [state[0]!, state[1]!, state[2]!, state[3]!];
  const output = (a + b + counter) >>> 0;
  state[0] = b ^ (b >>> 9);
  state[1] = c + (c << 3);
  state[2] = ((c << 21) | (c >>> 11)) + output;
  state[3] = counter + 1;
  return output;
}
