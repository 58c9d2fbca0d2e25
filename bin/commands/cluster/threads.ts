/** `agentmatic threads …`: manages threads and shows their state and history. */
import type { Command } from "commander";
import { invalid } from "../../../src/errors.ts";
import { dataApiOf } from "../../../src/run/api/data-api-of.ts";
import type { ThreadState } from "../../../src/run/api/runs-api.ts";
import { integerOption } from "../../settings/option-parsers.ts";
import { formatTable, previewJson } from "../output.ts";
import { parseMetadata } from "./json-arguments.ts";
import { addThreadSearch } from "./search.ts";
import { maxPageSize, withRunsClient } from "./server-connection.ts";
import { addStoreFlags, storeFlagOf } from "./store-connection.ts";

export function defineThreads(threads: Command): void {
  addThreadSearch(threads);
  addCrudCommands(threads);

  addStoreFlags(threads.command("list"))
    .description("list thread IDs")
    .option("--after <thread>", "start after this thread ID")
    .addOption(integerOption("--limit <n>", "maximum number of threads", maxPageSize).default(100))
    .action(async ({ after, limit }: { after?: string; limit: number }, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        const ids = await client.threads({ limit, ...(after === undefined ? {} : { after }) });
        output.print(ids, () => ids.join("\n") || "no threads");
      });
    });

  addStoreFlags(threads.command("show <thread>"))
    .description("show a thread's state")
    .option("--checkpoint <id>", "show the state at this checkpoint (default: the latest)")
    .action(async (threadId: string, { checkpoint }: { checkpoint?: string }, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        const state = await client.getState({ threadId, ...(checkpoint ? { checkpointId: checkpoint } : {}) });
        output.print(state, () => formatState(state));
      });
    });

  addStoreFlags(threads.command("history <thread>"))
    .description("list a thread's checkpoints, newest first")
    .addOption(integerOption("--limit <n>", "maximum number of checkpoints", maxPageSize).default(20))
    .action(async (threadId: string, { limit }: { limit: number }, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        const states = await client.getHistory({ threadId, limit });
        const rows = states.map((snapshot) => [
          snapshot.checkpointId,
          snapshot.source,
          snapshot.next.join(", ") || "-",
          previewJson(snapshot.values, 60),
        ]);
        output.print(states, () => formatTable(["CHECKPOINT", "SOURCE", "NEXT", "VALUES"], rows));
      });
    });

  addStoreFlags(threads.command("fork <thread> [new-thread]"))
    .description("create a new thread from this thread's state")
    .option("--checkpoint <id>", "fork from this checkpoint (default: the latest)")
    .option("--keep-progress", "keep the finished work of the current step instead of running it again")
    .action(async (threadId: string, newThreadId: string | undefined, options: ForkOptions, command: Command) => {
      if (storeFlagOf(command))
        throw invalid(
          "threads fork",
          "needs a worker, which a store does not have. Pass the URL of the app's handler as --server",
        );
      await withRunsClient(command, async (client, output) => {
        const { checkpoint, keepProgress } = options;
        const fork = await client.fork({
          threadId,
          ...(newThreadId === undefined ? {} : { newThreadId }),
          ...(checkpoint === undefined ? {} : { checkpointId: checkpoint }),
          ...(keepProgress && { keepProgress }),
        });
        output.print(fork, () => fork.threadId);
      });
    });
}

interface ForkOptions {
  readonly keepProgress?: boolean;
  readonly checkpoint?: string;
}

function formatState({ checkpointId, next, interrupts, values }: ThreadState): string {
  const interruptLines = interrupts.map(({ id, value }) => `asks ${id}: ${previewJson(value)}`);
  return [
    `checkpoint ${checkpointId}`,
    `next ${next.join(", ") || "-"}`,
    ...interruptLines,
    JSON.stringify(values, null, 2),
  ].join("\n");
}

function addCrudCommands(threads: Command): void {
  addStoreFlags(threads.command("create [thread]"))
    .description("create a thread before its first run")
    .option("--metadata <json>", "the thread's metadata", "{}")
    .action(async (threadId: string | undefined, flags: { metadata: string }, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        const thread = await dataApiOf(client).createThread({ threadId, metadata: parseMetadata(flags.metadata) });
        output.print(thread, () => thread.threadId);
      });
    });

  addStoreFlags(threads.command("get <thread>"))
    .description("show a thread's status and metadata")
    .action(async (threadId: string, _flags: object, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        const thread = await dataApiOf(client).getThread({ threadId });
        output.print(thread, () => JSON.stringify(thread, null, 2));
      });
    });

  addStoreFlags(threads.command("update <thread>"))
    .description("change a thread's metadata")
    .requiredOption("--metadata <json>", "the keys to replace; null removes a key")
    .action(async (threadId: string, flags: { metadata: string }, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        const thread = await dataApiOf(client).patchThread({ threadId, metadata: parseMetadata(flags.metadata) });
        output.print(thread, () => JSON.stringify(thread, null, 2));
      });
    });

  addStoreFlags(threads.command("delete <thread>"))
    .description("delete a thread with its checkpoints and runs")
    .action(async (threadId: string, _flags: object, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        await dataApiOf(client).deleteThread({ threadId });
        output.print({ threadId }, () => `deleted ${threadId}`);
      });
    });
}
