// Shared by all copies of this package in a process, which would otherwise wrap each other's wrappers without end.
const key = Symbol.for("agentmatic.wrappers");
const globals = globalThis as { [key]?: WeakSet<object> };

/** Replaces a method of another library or of the runtime, unless it is missing or already replaced. */
export function wrapMethodOnce<Target extends object, Name extends keyof Target>(
  target: Target | undefined,
  name: Name,
  wrap: (original: Target[Name]) => Target[Name] & object,
): void {
  const original = target?.[name];
  globals[key] ??= new WeakSet();
  if (!target || typeof original !== "function" || globals[key].has(original)) return;
  const wrapper = wrap(original);
  globals[key].add(wrapper);
  target[name] = wrapper;
}
