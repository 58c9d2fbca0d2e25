/** Checks the migration guide's tables and claims against both LangGraph.js and this package. */

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { beforeAll, describe, expect, it } from "vitest";
import { errorCodes } from "../../../src/errors.ts";
import * as ours from "../../../src/mod.ts";
import { CompiledGraph, type NodeContext, StateGraph } from "../../../src/mod.ts";
import { errorWith, invalidField, mentioning } from "../../support/error-matchers.ts";
import { root } from "../../support/imports.ts";
import { requirePackages } from "../../support/tools.ts";
import { programs } from "./langgraph-programs.ts";

const folder = join(requirePackages("langgraph"), "@langchain", "langgraph", "dist");
const page = readFileSync(join(root, "docs/backend/langgraph.md"), "utf8");
const sections = { same: "Same name", other: "Different name", absent: "Not available" } as const;

type Section = keyof typeof sections;

/** The names in the first column of each section's table. */
const documentedNames = Object.fromEntries(
  Object.entries(sections).map(([key, title]) => [
    key,
    readTableRows(title).flatMap(([first = ""]) => extractCodeSpans(first)),
  ]),
) as Record<Section, string[]>;

let langgraph: Record<string, unknown>;
let langgraphNames: string[];

beforeAll(async () => {
  langgraph = await import(pathToFileURL(join(folder, "index.js")).href);
  const [, list = ""] = /export \{([^}]*)\};?\s*$/.exec(readFileSync(join(folder, "index.d.ts"), "utf8").trim()) ?? [];
  const declared = list.split(",").map((name) => name.trim().split(" as ").at(-1)!);
  langgraphNames = [...new Set([...declared, ...Object.keys(langgraph)])];
}, 60_000);

function readTableRows(title: string): string[][] {
  const text = page.split(`\n### ${title}\n`)[1]?.split("\n#")[0] ?? "";
  const lines = text.split("\n").filter((line) => line.startsWith("|"));
  return lines.slice(2).map((line) => line.split(/(?<!\\)\|/).slice(1, -1));
}

function extractCodeSpans(cell: string): string[] {
  return [...cell.matchAll(/`([^`]+)`/g)].map(([, code]) => code!);
}

/** Returns the documented members of an object, such as `addNode` for the prefix `graph`. */
function documentedMembers(prefix: string, section?: Section): string[] {
  const names = section ? documentedNames[section] : Object.values(documentedNames).flat();
  return names
    .filter((name) => new RegExp(`^${prefix}\\.\\w+$`).test(name))
    .map((name) => name.slice(prefix.length + 1));
}

function isIdentifier(name: string): boolean {
  return /^\w+$/.test(name);
}

/** Returns the public methods and accessors of a class, including inherited ones. */
function methodsOf(type: unknown): string[] {
  const names = new Set<string>();
  for (
    let prototype = (type as { prototype: object }).prototype;
    prototype !== Object.prototype;
    prototype = Object.getPrototypeOf(prototype)
  )
    for (const name of Object.getOwnPropertyNames(prototype)) if (!/^_|^constructor$/.test(name)) names.add(name);
  return [...names].sort();
}

/** Returns the names that src/mod.ts exports, including types. */
function ourNames(): Set<string> {
  const read = (path: string): string => readFileSync(join(root, "src", path), "utf8");
  const names = new Set<string>();
  const mod = read("mod.ts").replace(/\/\*\*[\s\S]*?\*\//g, "");
  for (const [, list = ""] of mod.matchAll(/export (?:type )?\{([^}]*)\}/g))
    for (const name of list.split(","))
      names.add(
        name
          .trim()
          .replace(/^type /, "")
          .split(" as ")
          .at(-1)!,
      );
  return names;
}

describe("docs/backend/langgraph.md", () => {
  it("lists each name once", () => {
    const all = Object.values(documentedNames).flat();
    expect(all.length).toBeGreaterThan(80);
    expect(all.filter((name, at) => all.indexOf(name) !== at)).toEqual([]);
  });

  it("names no export that LangGraph.js does not have", () => {
    const known = new Set([...langgraphNames, "ToolNode", "toolsCondition", "RemoteGraph", "drawMermaidPng"]);
    expect(
      Object.values(documentedNames)
        .flat()
        .filter((name) => isIdentifier(name) && !known.has(name)),
    ).toEqual([]);
  });

  it("names no method that LangGraph.js does not have", () => {
    expect(methodsOf(langgraph.StateGraph)).toEqual(expect.arrayContaining(documentedMembers("graph")));
    expect(methodsOf(langgraph.CompiledStateGraph)).toEqual(expect.arrayContaining(documentedMembers("compiled")));
  });

  it("lists under 'Same name' only what agentmatic exports", () => {
    const known = ourNames();
    expect(documentedNames.same.filter((name) => isIdentifier(name) && !known.has(name))).toEqual([]);
    const values = documentedNames.same.filter((name) => isIdentifier(name) && name in langgraph);
    expect(values.filter((name) => !(name in ours))).toEqual([]);
    expect(values.filter((name) => typeof langgraph[name] !== typeof (ours as Record<string, unknown>)[name])).toEqual(
      [],
    );
    expect(documentedMembers("graph", "same").filter((name) => !(name in StateGraph.prototype))).toEqual([]);
    expect(documentedMembers("compiled", "same").filter((name) => !(name in CompiledGraph.prototype))).toEqual([]);
  });

  it("lists no agentmatic export as renamed or unavailable", () => {
    const known = ourNames();
    expect(
      [...documentedNames.other, ...documentedNames.absent].filter((name) => isIdentifier(name) && known.has(name)),
    ).toEqual([]);
    expect(documentedMembers("compiled", "absent").filter((name) => name in CompiledGraph.prototype)).toEqual([]);
  });

  it("suggests only replacements that exist", async () => {
    let context: NodeContext | undefined;
    const compiled = new StateGraph({ x: ours.Annotation<number> })
      .addNode("a", (_state, ctx) => {
        context = ctx;
      })
      .addEdge("__start__", "a")
      .compile();
    await compiled.invoke({});
    const known = ourNames();
    const replacements = readTableRows(sections.other).flatMap(([, second = ""]) => extractCodeSpans(second));
    const errors = new Set<string>(Object.keys(errorCodes));
    const options = new Set("retryPolicy errorHandler correlationId code metadata drawMermaid".split(" "));
    const wrong = replacements.filter((code) => {
      if (code.startsWith("ctx.")) return !(code.slice(4) in context!);
      if (/^compiled\.\w+/.test(code)) return !(/^compiled\.(\w+)/.exec(code)![1]! in compiled);
      return isIdentifier(code) && !known.has(code) && !errors.has(code) && !options.has(code);
    });
    expect(wrong).toEqual([]);
    const same = documentedMembers("config", "same");
    expect(same.filter((name) => !(name in context!))).toEqual([]);
    expect(same).toHaveLength(7);
  });
});

describe("LangGraph.js programs return the same result on both libraries", () => {
  it.each(Object.entries(programs))("%s", async (_name, program) => {
    const expected = await program(langgraph);
    expect(await program(ours)).toEqual(expected);
    expect(expected).toBeDefined();
  });
});

describe("documented behaviour differences", () => {
  const { Annotation, MemorySaver, StateGraph, START } = ours;
  // biome-ignore lint/suspicious/noExplicitAny: these nodes are valid only in LangGraph.js
  const graph = (node: (state: any) => any, checkpointer?: ours.Saver) =>
    new StateGraph({ x: Annotation<unknown> })
      .addNode("x", node)
      .addEdge(START, "x")
      .compile(checkpointer ? { checkpointer } : {});
  const thread = { configurable: { thread_id: "1" } };

  it("wraps a node's error in NodeFailed", async () => {
    const boom = new TypeError("boom");
    const fails = graph(() => {
      throw boom;
    });
    const error = await fails.invoke({}).catch((thrown) => thrown);
    expect(error).toBeInstanceOf(ours.AgentmaticError);
    expect(error).toMatchObject({
      code: "NodeFailed",
      cause: boom,
      details: { node: "x" },
      message: mentioning("boom"),
    });
  });

  it("rejects unknown channels, unknown targets and unserializable values", async () => {
    await expect(graph(() => ({ y: 1 })).invoke({})).rejects.toMatchObject({
      code: "InvalidGraph",
      details: { channel: "y" },
    });
    await expect(graph(() => ({})).invoke({ y: 1 } as never)).rejects.toThrow(invalidField("input.y"));
    await expect(graph(() => new ours.Command({ goto: "nowhere" })).invoke({})).rejects.toThrow(
      errorWith("InvalidGraph", { node: "x" }, "nowhere"),
    );
    await expect(graph(() => ({ x: () => 1 }), new MemorySaver()).invoke({}, thread)).rejects.toMatchObject({
      code: "StateNotSerializable",
      details: { path: "x" },
    });
  });

  it("has no state for a new thread, queues concurrent runs and counts steps from 0", async () => {
    const order: string[] = [];
    const slow = graph(async ({ x }) => {
      order.push(`${x} begins`);
      await Promise.resolve();
      order.push(`${x} ends`);
    }, new MemorySaver());
    expect(await slow.getState(thread)).toBeUndefined();
    await Promise.all([slow.invoke({ x: 1 }, thread), slow.invoke({ x: 2 }, thread)]);
    expect(order).toEqual(["1 begins", "1 ends", "2 begins", "2 ends"]);
    const steps: number[] = [];
    for await (const { step } of slow.getStateHistory(thread)) steps.unshift(step);
    expect(steps).toEqual([0, 1, 2, 3]);
  });

  it("rejects a resume value if no interrupt is pending", async () => {
    const stopped = graph(() => ({ x: "done" }), new MemorySaver());
    await stopped.invoke({}, { ...thread, interruptBefore: ["x"] });
    await expect(stopped.invoke(new ours.Command({ resume: true }), thread)).rejects.toThrow(
      errorWith("FailedPrecondition", {}, "invoke(null"),
    );
    expect(await stopped.invoke(null, thread)).toEqual({ x: "done" });
  });

  it("keeps messages as plain objects and rejects a bare string", async () => {
    const chat = new StateGraph(ours.MessagesAnnotation)
      .addNode("answer", () => ({ messages: { role: "assistant", content: "hi" } }))
      .addEdge(START, "answer")
      .compile();
    const question = { role: "user", content: "hello" };
    expect(await chat.invoke({ messages: [question] })).toMatchObject({
      messages: [question, { role: "assistant", content: "hi" }],
    });
    await expect(chat.invoke({ messages: "hello" } as never)).rejects.toMatchObject({
      code: "InvalidGraph",
      message: mentioning("messages[0]"),
    });
  });
});
