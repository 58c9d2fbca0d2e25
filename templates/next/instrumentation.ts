/** Next.js calls this once at boot, so unfinished runs continue without waiting for a request. */
export async function register(): Promise<void> {
  // Next.js also compiles this file for its edge runtime.
  if (process.env.NEXT_RUNTIME === "nodejs") {
    const { bootApp } = await import("agentmatic/app");
    const { app } = await import("./src/app.ts");
    await bootApp(app); // on SIGTERM, requests and runs get 25 s to finish
  }
}
