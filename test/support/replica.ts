import { type AppOptions, createApp } from "../../adapters/app/mod.ts";

/**
 * Creates an unnamed app as another process would. Within this process, it needs a name of its own, which is removed before the app
 * opens. With that name, it would leave the runs of the other replicas alone.
 */
export function createReplica<Graphs extends object>(
  options: AppOptions<Graphs>,
  create: typeof createApp = createApp,
): ReturnType<typeof createApp<Graphs>> {
  const named = { name: crypto.randomUUID(), ...options };
  const app = create(named);
  Reflect.deleteProperty(named, "name");
  return app;
}
