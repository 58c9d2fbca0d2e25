import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { start } from "../../../support/process.ts";
import { createProject } from "../../../support/project.ts";
import { runtimes } from "../../../support/runtimes.ts";

const timeoutMs = 120_000;

async function startServer(env: Record<string, string>) {
  const cwd = createProject();
  const deno = runtimes().find(({ name }) => name === "deno")!;
  const { cmd, args } = deno.command([join(import.meta.dirname, "deno-shutdown-child.ts")]);
  const child = await start(cmd, args, { cwd, env: { AGENTMATIC_STORE: "memory:", ...env } });
  onTestFinished(async () => void (await child.kill()));
  const [, port] = await child.line(/^listening on (\d+)/, { timeoutMs });
  return { child, port, finish: (step: string) => writeFileSync(join(cwd, step), "") };
}

test.each(["before", "after"])(
  "Deno's own listener from %s bootApp ends its requests, and a run outlasts its exit",
  async (LISTENS) => {
    const { child, port, finish } = await startServer({ LISTENS, SHIPS: "true" });
    const response = fetch(`http://127.0.0.1:${port}`).then((reply) => reply.text());
    for (const step of ["packed", "paid"]) await child.line(new RegExp(`waiting for ${step}`));
    child.signal("SIGTERM");
    await child.line(/stopping/);
    const steps =
      LISTENS === "before" ? (["packed", /shipped/, "paid"] as const) : (["paid", /cleaned up/, "packed"] as const);
    finish(steps[0]);
    await child.line(steps[1]);
    finish(steps[2]);
    expect(await response).toBe("paid");
    expect(await child.exited).toEqual({ code: 0, signal: null });
    for (const line of ["shipped", "cleaned up"]) expect(child.output).toContain(line);
  },
  timeoutMs,
);

test(
  "a Deno server without a listener exits once the app has closed",
  async () => {
    const { child } = await startServer({});
    child.signal("SIGTERM");
    expect(await child.exited).toEqual({ code: 0, signal: null });
  },
  timeoutMs,
);
