/** Generates fuzz inputs by mutating valid samples. */

type Random = () => number;
type Mutation = (bytes: Uint8Array, random: Random, samples: readonly Uint8Array[]) => Uint8Array;

/** Larger inputs only repeat the same patterns. */
const maxBytes = 64 * 1024;
const maxMutations = 4;
const maxDepth = 20_000;

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** Returns a sample with a few mutations or, occasionally, random bytes. */
export function mutate(samples: readonly Uint8Array[], random: Random): Uint8Array {
  if (random() < 0.05) return randomBytes(randomInt(256, random), random);
  let bytes: Uint8Array = pick(samples, random).slice();
  for (let left = 1 + Math.floor(random() ** 3 * maxMutations); left > 0; left--) {
    const list = random() < 0.5 && isJson(bytes) ? jsonMutations : byteMutations;
    bytes = pick(list, random)(bytes, random, samples).slice(0, maxBytes);
  }
  return bytes;
}

const byteMutations: readonly Mutation[] = [
  function flip(bytes, random) {
    if (bytes.length > 0) bytes[randomInt(bytes.length, random)]! ^= 1 << randomInt(8, random);
    return bytes;
  },
  function overwrite(bytes, random) {
    if (bytes.length > 0) bytes[randomInt(bytes.length, random)] = pick([0, 1, 0x7f, 0x80, 0xff, 0x22, 0x7b], random);
    return bytes;
  },
  function cut(bytes, random) {
    const [from, to] = range(bytes, random);
    return concat(bytes.subarray(0, from), bytes.subarray(to));
  },
  function end(bytes, random) {
    return bytes.subarray(0, randomInt(bytes.length + 1, random));
  },
  function double(bytes, random) {
    const [from, to] = range(bytes, random);
    const times = pick([1, 2, 100], random);
    const chunk = bytes.subarray(from, Math.min(to, from + 512));
    return concat(bytes.subarray(0, to), ...Array.from({ length: times }, () => chunk), bytes.subarray(to));
  },
  function splice(bytes, random, samples) {
    const other = pick(samples, random);
    const [from, to] = range(other, random);
    const at = randomInt(bytes.length + 1, random);
    return concat(bytes.subarray(0, at), other.subarray(from, to), bytes.subarray(at));
  },
  function insert(bytes, random) {
    const at = randomInt(bytes.length + 1, random);
    return concat(bytes.subarray(0, at), randomBytes(1 + randomInt(8, random), random), bytes.subarray(at));
  },
  /** Writes a boundary value of a 32-bit length or a varint. */
  function number(bytes, random) {
    const at = randomInt(bytes.length + 1, random);
    const end = pick(numbers, random);
    return concat(bytes.subarray(0, at), end, bytes.subarray(at + end.length));
  },
];

const numbers: readonly Uint8Array[] = [
  [0, 0, 0, 0],
  [0xff, 0xff, 0xff, 0xff],
  [0xff, 0xff, 0xff, 0x7f],
  [0, 0, 0, 0x80],
  [0xff, 0xff, 0xff, 0xff, 0x0f],
  [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
  [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80],
].map((list) => Uint8Array.from(list));

const values: readonly string[] = [
  ...["null", "true", "0", "-1", "-0", "1e999", "0.5", "4294967296", "9007199254740993", "1e21", '""', "[]", "{}"],
  ...['"\\ud800"', '"\\u0000"', '"__proto__"', '"constructor"', '{"__proto__":{"a":1}}', '{"$am":["undefined"]}'],
  ...[
    '{"$am":["date",null]}',
    '{"$am":["bigint","f"]}',
    '{"$am":["map",1,2]}',
    '{"$am":[]}',
    '{"lc":2,"type":"undefined"}',
  ],
  ...[
    '{"lc":1,"type":"constructor","id":["a"],"kwargs":{}}',
    '{"toString":1,"valueOf":2}',
    '{"then":1}',
    '{"length":-1}',
  ],
  `"${"x".repeat(5_000)}"`,
];

/** Mutations that replace or wrap one JSON value. */
const jsonMutations: readonly Mutation[] = [
  function replace(bytes, random) {
    return replaceToken(bytes, random, () => pick(values, random));
  },
  function swap(bytes, random, samples) {
    return replaceToken(bytes, random, () => pick(jsonTokens(decoder.decode(pick(samples, random))), random) ?? "1");
  },
  function deep(bytes, random) {
    const levels = pick([10, 40, 120, 600, maxDepth], random);
    const [open, close] = pick(
      [
        ["[", "]"],
        ['{"a":', "}"],
      ] as const,
      random,
    );
    return replaceToken(bytes, random, (part) => `${open.repeat(levels)}${part}${close.repeat(levels)}`);
  },
  function many(bytes, random) {
    const count = pick([2, 40, 3_000], random);
    return replaceToken(
      bytes,
      random,
      (part) => `[${Array(count).fill(part.slice(0, 20_000 / count) === part ? part : 1)}]`,
    );
  },
];

const token = /"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*|true|false|null|\[[^[\]{}]*\]|\{[^[\]{}]*\}/g;

/** Returns the keys, scalars and flat containers in a JSON text. */
function jsonTokens(text: string): string[] {
  return text.match(token) ?? [];
}

function replaceToken(bytes: Uint8Array, random: Random, change: (part: string) => string): Uint8Array {
  const text = decoder.decode(bytes);
  const found = [...text.matchAll(token)];
  const part = pick(found, random);
  if (!part) return bytes;
  const after = text.slice(part.index + part[0].length);
  const mutated = encoder.encode(`${text.slice(0, part.index)}${change(part[0])}${after}`);
  // Restores the codec's format byte, which is not text.
  if (bytes[0] === 1) mutated[0] = 1;
  return mutated;
}

function isJson(bytes: Uint8Array): boolean {
  const first = bytes[bytes[0] === 1 ? 1 : 0];
  return first === 0x7b || first === 0x5b;
}

export function randomBytes(length: number, random: Random): Uint8Array {
  return Uint8Array.from({ length }, () => randomInt(256, random));
}

export function randomInt(end: number, random: Random): number {
  return Math.floor(random() * end);
}

export function pick<T>(list: readonly T[], random: Random): T {
  return list[randomInt(list.length, random)]!;
}

function range(bytes: Uint8Array, random: Random): [from: number, to: number] {
  const from = randomInt(bytes.length + 1, random);
  return [from, from + randomInt(Math.min(bytes.length - from, 64) + 1, random)];
}

function concat(...chunks: readonly Uint8Array[]): Uint8Array {
  const bytes = new Uint8Array(chunks.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const chunk of chunks) {
    bytes.set(chunk, at);
    at += chunk.length;
  }
  return bytes;
}
