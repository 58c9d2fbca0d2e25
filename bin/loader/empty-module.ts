/** Stands in for `server-only`. See framework-modules.ts. */
export {};
