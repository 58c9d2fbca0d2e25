import { expect, it } from "vitest";
import { blankSnapshot } from "../../../../src/engine/state/in-memory-snapshot.ts";
import { callNamespace, threadNamespace } from "../../../../src/engine/state/namespaces.ts";
import { UntrackedState } from "../../../../src/engine/step/untracked-state-for-retry.ts";
import { Annotation, START, StateGraph, untracked } from "../../../../src/mod.ts";

const { plan } = new StateGraph({ key: untracked<string>(), big: Annotation<string>() })
  .addNode("a", () => undefined)
  .addEdge(START, "a")
  .compile();

const stored = { ...blankSnapshot, checkpointId: "r.0", values: { big: "stored" } };
const inMemory = { ...stored, values: { key: "secret", big: "left" } };

/** Returns the namespace of a subgraph call made by the graph at `ns`, which defaults to the root. */
const namespaceAt = (checkpointId: string, ns = "", call = "0") =>
  callNamespace({ ns, checkpointId }, "n", undefined, call);

it("restores only untracked values, and only for the checkpoint that they belong to", () => {
  const state = new UntrackedState();
  state.retain(namespaceAt("r.0"), plan, inMemory);
  expect(state.restore(namespaceAt("r.0"), stored).values).toEqual({ key: "secret", big: "stored" });
  const later = { ...stored, checkpointId: "r.1" };
  expect(state.restore(namespaceAt("r.0"), later)).toBe(later);
});

it("drops values when their subgraph is released or its parent advances", () => {
  const state = new UntrackedState();
  const memory = threadNamespace({ ns: "" }, "n", "0");
  const all = [namespaceAt("r.0"), namespaceAt("r.0", "", "1"), namespaceAt("r.5", namespaceAt("r.0")), memory];
  const retained = () => all.map((ns) => state.restore(ns, stored) !== stored);
  for (const ns of all) state.retain(ns, plan, inMemory);
  expect(retained()).toEqual([true, true, true, true]);
  state.release(namespaceAt("r.0", "", "1"));
  expect(retained()).toEqual([true, false, true, true]);
  state.retain(namespaceAt("r.6", namespaceAt("r.0")), plan, inMemory);
  expect(retained()).toEqual([true, false, false, true]);
  state.retain(namespaceAt("r.1"), plan, inMemory);
  expect(retained()).toEqual([false, false, false, true]);
});
