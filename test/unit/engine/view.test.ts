// A view beside a plain list: the same things are done to both, and give the same.
import { deepStrictEqual } from "node:assert";
import { inspect } from "node:util";
import fc from "fast-check";
import { expect, test } from "vitest";
import { filled, View } from "../../../src/engine/view.ts";
import { givenSeed } from "../../support/seed.ts";

// biome-ignore lint/suspicious/noExplicitAny: what is done with wrong arguments must be the same, too
type Use = (list: any, a: any, b: any) => unknown;

const isOdd = (item: number) => item % 2 === 1;

class Longer extends Array {
  get twice(): number {
    return this.length * 2;
  }
}

/** None of these needs the whole list, given whole numbers. */
const looks: Record<string, Use> = {
  length: (list) => list.length,
  item: (list, a) => list[a],
  has: (list, a) => a in list,
  at: (list, a) => list.at(a),
  sliceFrom: (list, a) => list.slice(a),
  slice: (list, a, b) => list.slice(a, b),
  findLast: (list) => list.findLast(isOdd),
  findLastIndex: (list) => list.findLastIndex(isOdd),
  lastIndexOf: (list, a) => list.lastIndexOf(a),
  kind: (list) => [Array.isArray(list), Object.getPrototypeOf(list) === Array.prototype, list.constructor === Array],
};

const others: Record<string, Use> = {
  spread: (list) => [...list],
  map: (list) => list.map(isOdd),
  concat: (list, a) => list.concat(list, a),
  concatenated: (list) => [0].concat(list),
  borrowed: (list, a) => list.slice.call([1, 2, 3], a),
  derived: (list) => Object.create(list).slice(0, 2),
  derivedSet: (list, a) => Object.keys(Object.assign(Object.create(list), { [a]: 1 })),
  json: (list) => JSON.stringify(list),
  text: (list) => `${list}`,
  shown: (list) => inspect(list),
  keys: (list) => Reflect.ownKeys(list),
  described: (list, a) => Object.getOwnPropertyDescriptor(list, a),
  push: (list, a) => list.push(a),
  pop: (list) => list.pop(),
  splice: (list, a, b) => list.splice(a, b),
  reverse: (list) => list.reverse() === list,
  set: (list, a, b) => Reflect.set(list, a, b),
  define: (list, a, b) => Reflect.defineProperty(list, a, { value: b }),
  delete: (list, a) => Reflect.deleteProperty(list, a),
  shadow: (list) => Reflect.defineProperty(list, "pop", { value: () => "own" }),
  prototype: (list) => Reflect.setPrototypeOf(list, Longer.prototype) && list.twice,
  freeze: (list) => Object.isFrozen(Object.freeze(list)),
};

const uses = { ...looks, ...others };
const whole = fc.integer({ min: -12, max: 12 });
const odd = [
  undefined,
  1.5,
  Number.NaN,
  1 / 0,
  -1 / 0,
  "2",
  "02",
  "",
  "length",
  Symbol.for("nodejs.util.inspect.custom"),
];

function outcome(use: () => unknown): unknown {
  try {
    return use();
  } catch (thrown) {
    return (thrown as Error).name;
  }
}

test("whatever is done with a view gives what it gives with a list, and leaves the growing log alone", () => {
  const argument = fc.oneof(whole, fc.constantFrom(...odd));
  const step = fc.tuple(fc.constantFrom(...Object.keys(uses)), argument, argument);
  const property = fc.property(
    fc.array(fc.nat(9), { maxLength: 8 }),
    fc.array(step, { maxLength: 5 }),
    fc.nat(8),
    (items, steps, split) => {
      const log = items.slice(0, split);
      const list = [...items];
      const { proxy } = new View(log, log.length, items.slice(split));
      for (const [name, a, b] of steps) {
        if (split % 2 === 0) log.push(-1);
        fc.pre(!(name === "define" && a === "length" && typeof b === "string" && Object.isFrozen(list)));
        const [ofView, ofList] = [proxy, list].map((one) => outcome(() => uses[name]!(one, a, b)));
        deepStrictEqual(ofView, ofList);
      }
      deepStrictEqual(Object.entries(filled(proxy)), Object.entries(list));
      deepStrictEqual(log, [...items.slice(0, split), ...(split % 2 === 0 ? steps.map(() => -1) : [])]);
    },
  );
  fc.assert(property, { numRuns: 20_000, seed: givenSeed() ?? Math.floor(Math.random() * 2 ** 31) });
});

// The case that is left out above. A list makes a number of the text first; what a proxy's trap has accepted is compared as it
// was given (ECMA-262, 10.5.6).
test("a frozen view refuses its own length as a text, and stays as it is", () => {
  const proxy = Object.freeze(new View([1, 2, 3], 2).proxy);
  expect(() => Reflect.defineProperty(proxy, "length", { value: "2" })).toThrow(TypeError);
  expect(Reflect.defineProperty(proxy, "length", { value: 2 })).toBe(true);
  expect(proxy).toStrictEqual([1, 2]);
});

test.each(Object.keys(looks))("%s makes no list", (name) => {
  const view = new View([1, 2, 3, 4], 3);
  looks[name]!(view.proxy, -2, 3);
  expect(view.made).toBeUndefined();
});

test("assertions take a view for its list", () => {
  deepStrictEqual(new View([1, 2, 3], 2).proxy, [1, 2]);
  expect(new View([1, 2, 3], 2).proxy).toStrictEqual([1, 2]);
  expect(() => deepStrictEqual(new View([1, 2, 3], 2).proxy, [1, 3])).toThrow();
});
