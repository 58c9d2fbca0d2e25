import { type EntrypointOptions, entrypoint } from "../../../../src/mod.ts";

export function defineReminder(options: Omit<EntrypointOptions, "name">) {
  return entrypoint({ name: "reminder", ...options }, (_: unknown, ctx) => ctx.sleep(1_000).then(() => "reminded"));
}
