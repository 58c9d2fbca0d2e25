/** Values between an application and a worker: as LangGraph's serialiser writes them, which knows its messages. */
import { JsonPlusSerializer } from "@langchain/langgraph-checkpoint";
import { depthMax } from "../../src/checkpoint/codec/walk.ts";
import { loaded } from "./parts.ts";

/** JSON text, or bytes. */
export type Wire = readonly [type: string, data: string | Uint8Array];

const serde = new JsonPlusSerializer();
const decoder = new TextDecoder();

export async function wireOf(value: unknown): Promise<Wire> {
  const [type, data] = await serde.dumpsTyped(value);
  return [type, type === "json" ? decoder.decode(data) : data];
}

/** Throws `DataLoss`. */
export async function wired([type, data]: Wire): Promise<unknown> {
  return await loaded(serde, [type, data], "a value of LangGraph");
}

/** The value as plain data, for those who read it without LangGraph. */
export async function plainOf(value: unknown): Promise<unknown> {
  const [type, data] = await wireOf(value);
  return type === "json" ? JSON.parse(data as string) : data;
}

/** What `plainOf` was given, as far as the serialiser keeps it. */
export async function revived(plain: unknown): Promise<unknown> {
  return plain instanceof Uint8Array || plain === undefined ? plain : await wired(["json", JSON.stringify(plain)]);
}

const packedKey = "__langgraph_wire__";

/** An answer that our codec takes: LangChain's own objects in it, such as messages, as their serialiser writes them. */
export function packed(answer: unknown): Promise<unknown> {
  return replaced(answer, (one) =>
    one.lc_serializable ? wireOf(one).then((wire) => ({ [packedKey]: wire })) : undefined,
  );
}

export function unpacked(answer: unknown): Promise<unknown> {
  return replaced(answer, (one) => (Object.hasOwn(one, packedKey) ? wired(one[packedKey] as Wire) : undefined));
}

type Replace = (one: Readonly<Record<string, unknown>>) => Promise<unknown> | undefined;

/** In lists and plain objects. What has itself in it, or lies too deep, is left as it is, for the codec to refuse. */
async function replaced(value: unknown, replace: Replace, above: readonly unknown[] = []): Promise<unknown> {
  if (typeof value !== "object" || value === null || above.length > depthMax || above.includes(value)) return value;
  const inner = (one: unknown) => replaced(one, replace, [...above, value]);
  if (Array.isArray(value)) return await Promise.all(value.map(inner));
  const other = replace(value as Readonly<Record<string, unknown>>);
  if (other || Object.getPrototypeOf(value) !== Object.prototype) return await (other ?? value);
  const entries = Object.entries(value).map(async ([name, one]) => [name, await inner(one)]);
  return Object.fromEntries(await Promise.all(entries));
}
