/** A method can have one wrapper for each layer. For example, both the outbound guard and workflow bodies wrap `fetch`. */
export type WrapperLayer = keyof typeof layerKeys;

// Shared by all copies of this package in a process, which would otherwise wrap each other's wrappers without end.
const layerKeys = { default: "agentmatic.wrappers", body: "agentmatic.body-wrappers" } as const;
const globals = globalThis as Record<symbol, WeakSet<object> | undefined>;

/** Replaces a method of another library or of the runtime, unless it is missing or already has a wrapper of this layer. */
export function wrapMethodOnce<Target extends object, Name extends keyof Target>(
  target: Target | undefined,
  name: Name,
  wrap: (original: Target[Name]) => Target[Name] & object,
  layer: WrapperLayer = "default",
): void {
  const original = target?.[name];
  const wrappers = globals[Symbol.for(layerKeys[layer])] ?? new WeakSet();
  globals[Symbol.for(layerKeys[layer])] = wrappers;
  if (!target || typeof original !== "function" || wrappers.has(original)) return;
  const wrapper = wrap(original);
  wrappers.add(wrapper);
  for (const key of Object.values(layerKeys)) {
    const others = globals[Symbol.for(key)];
    if (others?.has(original)) others.add(wrapper);
  }
  target[name] = wrapper;
}
