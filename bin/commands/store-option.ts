export const storeOption = ["--store <url>", "store URL (default: the same as for agentmatic-worker)"] as const;
export const appOption = ["--app", "use the store of the app that agentmatic.config.ts exports"] as const;
