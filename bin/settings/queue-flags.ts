/** Defines the queue flags that servers and peers share. */
import { type Command, Option } from "commander";
import { maxClusterConcurrency, type QueueOptions, queueScopes } from "../../src/cluster/coordinator/queue/limits.ts";
import { invalid } from "../../src/errors.ts";
import { integerOption } from "./option-parsers.ts";

export interface QueueFlags {
  readonly queueScope?: NonNullable<QueueOptions["scope"]>;
  readonly keyConcurrency?: number;
  readonly keyWaiting?: number;
  readonly keyRate?: number;
}

const maxLimit = 1_000_000_000;

export function addQueueFlags(command: Command): Command {
  const scope = "apply the --key limits to each coordinator or to the whole cluster (default: coordinator)";
  return command
    .addOption(new Option("--queue-scope <scope>", scope).choices(queueScopes))
    .addOption(integerOption("--key-concurrency <n>", "maximum active runs per queue key, such as a tenant", maxLimit))
    .addOption(integerOption("--key-waiting <n>", "maximum queued runs per queue key", maxLimit))
    .addOption(integerOption("--key-rate <n>", "maximum runs started per minute and queue key", maxLimit));
}

/** Returns undefined if no queue flag is set. Throws `InvalidArgument`. */
export function queueFrom({ queueScope, keyConcurrency, keyWaiting, keyRate }: QueueFlags): QueueOptions | undefined {
  if ((queueScope ?? keyConcurrency ?? keyWaiting ?? keyRate) === undefined) return undefined;
  if (queueScope === "cluster" && (keyConcurrency ?? 0) > maxClusterConcurrency)
    throw invalid("--key-concurrency", `must be at most ${maxClusterConcurrency} with --queue-scope cluster`);
  const perKey = {
    ...(keyConcurrency && { concurrency: keyConcurrency }),
    ...(keyWaiting && { waiting: keyWaiting }),
    ...(keyRate && { rate: { perMinute: keyRate } }),
  };
  return { ...(queueScope && { scope: queueScope }), perKey };
}
