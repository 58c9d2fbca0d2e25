import { randomBytes } from "node:crypto";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import type { Saver } from "agentmatic";
import { Cluster, openSaver, SLOTS } from "./cluster.ts";
import { type Corpus, isTraining, openCorpus, pick } from "./corpus.ts";
import { LOG_DIR_VARIABLE, type LogLine } from "./execution-log.ts";
import { FaultInjector, planFaults } from "./faults.ts";
import { MODEL_VARIABLE, TICKETS_VARIABLE } from "./graph.ts";
import { type JobResult, runJob, type StartedRun } from "./job.ts";
import { saveModel } from "./nodes/classifier.ts";
import { MODEL_VARIABLE as LLM_VARIABLE } from "./nodes/llm.ts";
import { countTickets } from "./nodes/ticket.ts";
import type { Options } from "./options.ts";
import { endOutcome, Ids, readOutcomes } from "./outcomes.ts";
import { Progress } from "./progress.ts";
import { seeded } from "./random.ts";
import { type Fault, type Outcome, parseExecutionLog, report } from "./report.ts";
import type { SummaryFacts } from "./summary.ts";
import { countAnswered, trainModel } from "./training.ts";
import { withConsole } from "./with-console.ts";

const FAILURES_SHOWN = 5;

/** A job's input, file paths and results. */
interface Job {
  readonly options: Options;
  readonly folder: string;
  readonly store: string;
  readonly corpus: Corpus;
  readonly mails: readonly number[];
  readonly ids: Ids;
  readonly model: string;
  readonly executionLogs: string;
  readonly tickets: string;
  /** The outcomes that the workers reported, by run ID. */
  readonly ended: Map<string, Outcome>;
}

/** Runs the job, with its files in `folder`. Throws if a worker fails to start or exits unexpectedly. */
export async function triageMails(options: Options, folder: string): Promise<SummaryFacts> {
  const job = prepare(options, folder);
  const { corpus, mails, store } = job;
  console.log(
    `Triaging ${mails.length} of the ${corpus.size} emails in the SpamAssassin corpus, one run each (seed ${options.seed})`,
  );
  const saver = await openSaver(store, options.unfenced);
  try {
    const training = train(job);
    training.catch(() => undefined);
    const cluster = await startCluster(job, saver);
    try {
      await training;
      const run = () => runWithFaults(job, cluster);
      const { result, faults } = await (options.console ? withConsole(cluster.coordinator, run) : run());
      // Stopping the workers first lets the report see any late write from a resumed worker.
      await cluster.stop();
      return await buildSummary(job, cluster, result, faults);
    } finally {
      await cluster.stop();
    }
  } finally {
    await saver.close();
  }
}

/** Executes all runs while injecting faults and displaying progress. */
async function runWithFaults(
  job: Job,
  cluster: Cluster,
): Promise<{ readonly result: JobResult; readonly faults: readonly Fault[] }> {
  const { options, mails } = job;
  // Leaves one worker's capacity spare for failover, as a production cluster would.
  const inFlight = Math.max(1, options.workers - 1) * SLOTS;
  const began = performance.now();
  let finished = 0;
  const progress = new Progress(process.stdout, () => ({
    finished,
    total: mails.length,
    seconds: (performance.now() - began) / 1000,
    workers: cluster.loads(),
  }));
  const canFreeze = process.platform !== "win32";
  if (!canFreeze && options.freezes > 0) progress.note("Skipping freezes: this platform has no SIGSTOP");
  cluster.onDown((name, reason) =>
    progress.note(`The coordinator detected that ${name} is ${reason === "lost" ? "down" : "unresponsive"}`),
  );
  const injector = new FaultInjector({
    plan: planFaults(mails.length, options.kills, canFreeze ? options.freezes : 0),
    target: cluster,
    random: seeded(options.seed),
    note: (text) => progress.note(text),
    leadRuns: 2 * inFlight,
  });
  const running = runJob({
    mails,
    inFlight,
    waitToStart: (started) => injector.waitToStart(started),
    start: (index) => startRun(job, cluster, index),
    onEnd: (ended) => {
      finished = ended;
      injector.advance(ended);
    },
  });
  try {
    const result = await Promise.race([running, cluster.fleet.unexpectedExit]);
    printFailures(result, (text) => progress.note(text));
    return { result, faults: injector.done };
  } finally {
    progress.close();
    await injector.finish();
  }
}

function prepare(options: Options, folder: string): Job {
  const corpus = openCorpus();
  const file = pathToFileURL(join(folder, "store.db"));
  const count = options.mails === "all" ? corpus.size : options.mails;
  return {
    options,
    folder,
    store: options.store ?? `sqlite://${file.pathname}`,
    corpus,
    mails: pick(corpus.size, count, seeded(options.seed)),
    ids: new Ids(randomBytes(4).toString("hex")),
    model: join(folder, "model"),
    executionLogs: join(folder, "executions"),
    tickets: join(folder, "tickets"),
    ended: new Map(),
  };
}

async function startCluster(job: Job, saver: Saver): Promise<Cluster> {
  const { options, store, folder, model, executionLogs, tickets } = job;
  const { workers, unfenced, llm } = options;
  const env = {
    [MODEL_VARIABLE]: model,
    [LOG_DIR_VARIABLE]: executionLogs,
    [TICKETS_VARIABLE]: tickets,
    ...(llm === null ? {} : { [LLM_VARIABLE]: llm }),
  };
  const cluster = await Cluster.start({ store, saver, workers, unfenced, folder, env });
  console.log(
    `Started ${workers} ${workers === 1 ? "worker" : "workers"} (store: ${saver.kind}${unfenced ? ", fencing DISABLED" : ""})`,
  );
  return cluster;
}

async function train({ options, corpus, mails, model: path }: Job): Promise<void> {
  const model = await trainModel(corpus);
  saveModel(model, path);
  console.log("Trained the spam classifier on half of the corpus");
  if (options.llm === null) return;
  const calls = await countAnswered(corpus, model, mails);
  console.log(`Expecting ${calls} calls to ${options.llm}, plus retries of calls that a fault interrupts`);
}

async function startRun({ corpus, ids, ended }: Job, cluster: Cluster, index: number): Promise<StartedRun> {
  const [runId, threadId] = [ids.run(index), ids.thread(index)];
  const { end } = await cluster.graph.start({ index, raw: corpus.read(index) }, { runId, threadId }, []);
  const settle = async () => {
    const { status, values, error } = await end;
    ended.set(runId, endOutcome(status, values));
    if (status !== "succeeded") throw new Error(error?.message ?? `the run ended as ${status}`);
  };
  return { end: settle() };
}

function printFailures({ failures }: JobResult, note: (text: string) => void): void {
  for (const [index, error] of [...failures].slice(0, FAILURES_SHOWN)) note(`Email ${index} failed: ${error.message}`);
  if (failures.size > FAILURES_SHOWN) note(`${failures.size - FAILURES_SHOWN} more emails failed`);
}

/** Compares the execution logs with the stored outcomes. */
async function buildSummary(
  job: Job,
  cluster: Cluster,
  result: JobResult,
  faults: readonly Fault[],
): Promise<SummaryFacts> {
  const { options, corpus, ids, mails } = job;
  const { saver, graph } = cluster;
  const outcomes = saver.shared ? await readOutcomes(graph, saver, mails, ids) : job.ended;
  const truth = (index: number) => (isTraining(index) ? null : corpus.entry(index).label);
  return {
    report: report({
      accepted: result.accepted.map((index) => ({ runId: ids.run(index), truth: truth(index) })),
      outcomes,
      executionLogs: readExecutionLogs(job),
      faults,
      seconds: result.seconds,
    }),
    tickets: countTickets(job.tickets),
    store: saver.kind,
    seconds: result.seconds,
    kills: faults.filter(({ kind }) => kind === "kill").length,
    freezes: faults.filter(({ kind }) => kind === "freeze").length,
    unfenced: options.unfenced,
  };
}

/** Reads this job's execution logs. The workers may also have finished runs that earlier jobs left in the store. */
function readExecutionLogs({ executionLogs, ids }: Job): LogLine[][] {
  return readdirSync(executionLogs).map((name) =>
    parseExecutionLog(readFileSync(join(executionLogs, name), "utf8")).filter(
      (line) => line.kind !== "start" || ids.owns(line.runId),
    ),
  );
}
