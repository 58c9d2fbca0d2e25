/** Kills the process that executes two users' turns. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { buildTurn } from "../../../fixtures/durable-turn/turn.ts";
import { root } from "../../../support/imports.ts";
import { type Child, start } from "../../../support/process.ts";
import { waitForWorker } from "../../../support/readiness.ts";
import { type Runtime, runtimes } from "../../../support/runtimes.ts";
import { sampled } from "../../../support/seed.ts";

const application = join(import.meta.dirname, "turn-child.ts");
const users = ["ann", "ben"];
const patience = { timeoutMs: 60_000 };

test("a restarted app finishes and saves its turns without a request", async () => {
  const env = { AGENTMATIC_STORE: createStore() };
  const first = await launch(runtimes()[0]!, [application], { ...env, HANG: "1", USERS: users.join() });
  await killWhileAnswering(first);
  await expectSavedOnce(first, await launch(runtimes()[0]!, [application], env));
}, 180_000);

test.each(sampled(runtimes(), 1))(
  "a restarted worker on $name finishes the turns, and their responses continue",
  async (runtime) => {
    const store = createStore();
    const worker = [join(root, "bin/agentmatic-worker.ts"), "--graphs", application, "--store", store];
    const launchAt = (listen: string, env = {}) =>
      launch(runtime, [...worker, "--listen", listen, "--metrics", "127.0.0.1:0"], env);
    const first = await launchAt("127.0.0.1:0", { HANG: "1" });
    const { address } = await waitForWorker(first, patience);
    const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [address], takeoverMs: 1_500 });
    const graphs = { answer: buildTurn(() => expect.unreachable("the app has executed a turn")) };
    await using app = createApp({ name: store, graphs, store, cluster, logger: { log() {} } });
    await app.start();
    const responses = await Promise.all(users.map((user) => app.graphs.answer({ user }, { user, threadId: user })));
    const readers = responses.map(({ body }) => body!.pipeThrough(new TextDecoderStream()));
    const texts = ["", ""];
    const read = (end: string) =>
      readers.map(async (reader, index) => {
        for await (const text of reader.values({ preventCancel: true })) {
          texts[index] += text;
          if (text.includes(end)) return;
        }
      });
    await Promise.all(read("finish-step"));
    await killWhileAnswering(first);
    await expectSavedOnce(first, await launchAt(address));
    await Promise.all(read("[DONE]"));
    expect(texts.map((text) => text.match(/receipt of \w+|done\.|"error"/g))).toEqual(
      users.map((user) => [`receipt of ${user}`, "done."]),
    );
  },
  180_000,
);

function createStore(): string {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-turn-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  return `sqlite://${join(folder, "runs.db")}`;
}

async function launch(runtime: Runtime, args: readonly string[], env: Record<string, string>): Promise<Child> {
  const command = runtime.command(args);
  const child = await start(command.cmd, command.args, { env });
  onTestFinished(async () => void (await child.kill()));
  return child;
}

async function killWhileAnswering(child: Child): Promise<void> {
  for (const user of users) await child.line(new RegExp(`^${user} answering$`), patience);
  await child.kill();
}

async function expectSavedOnce(first: Child, second: Child): Promise<void> {
  for (const user of users) {
    await second.line(new RegExp(`^${user} saved`), patience);
    const lines = `${first.output}\n${second.output}`.split("\n").filter((line) => line.startsWith(`${user} `));
    const effects = ["titled", "planned", "charged", "answering", "answering"];
    expect(lines).toEqual(
      [...effects, `saved Title, receipt of ${user}, It is done.`].map((each) => `${user} ${each}`),
    );
  }
}
