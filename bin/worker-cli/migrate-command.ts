/** `agentmatic-worker --migrate`, which sets up a store, and with `--stopped` raises the format of an older one. */

import { checkStoreReadable } from "../../adapters/host/check-store-readable.ts";
import { collectPlans } from "../../adapters/host/config/exported-graphs.ts";
import { keepOlderStores } from "../../adapters/host/config/migration-switch.ts";
import type { Runtime } from "../../adapters/host/create-runtime.ts";
import { openWorkerStore } from "../../adapters/open-store/open-worker-store.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { findBlockingRule } from "../../src/run/residency/thread-rule-store.ts";
import { zoneStores } from "../../src/run/store/document-index.ts";
import { isUnreadable } from "../../src/run/store/document-scans-and-updates.ts";
import { maxRunsPerQuery } from "../../src/run/store/run-store-interface.ts";
import { isInStoreZone, type ProcessLocation } from "../../src/scheduler/cleanup/is-in-store-zone.ts";
import { formatAccessOf, setUpStore } from "../../src/storage/checkpoint/custom-saver-format.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { checkFormat, storeFormat } from "../../src/storage/checkpoint/store-format.ts";
import { isEncrypted } from "../../src/storage/saver-wrappers/encryption/cipher.ts";
import { encryptedStoreOf } from "../../src/storage/saver-wrappers/transform/content-transform-interface.ts";
import { type MigrateStoreOptions, type MigrationReport, migrateStore } from "../../src/upgrade/migrate-store.ts";
import type { MigrationContext } from "../../src/upgrade/migration-step.ts";
import { storeSetting } from "../project/configured-store.ts";
import { machineLocation } from "../settings/machine-location.ts";
import type { Flags } from "../settings/worker-flags.ts";
import { type EmbeddedGraphs, findGraphs } from "./resolve-graphs-and-store.ts";

const progressIntervalMs = 2_000;
/** A rough cost of converting one record, for the estimate of a dry run. */
const roundTripsPerRecord = 2;

export async function runMigrateCommand(runtime: Runtime, flags: Flags, embedded?: EmbeddedGraphs): Promise<void> {
  const { env, ports } = runtime;
  keepOlderStores();
  const converts = flags.stopped || flags.dryRun;
  const graphs = converts ? await findGraphs(flags, env, runtime.folder(), embedded) : undefined;
  const saver = await openWorkerStore(runtime, await storeSetting(flags, env, runtime.folder()));
  try {
    if (!converts) return await setUp(saver);
    const plans = new Map((graphs ? collectPlans(graphs) : []).map((plan) => [plan.name, plan]));
    const location = { ...machineLocation(), ...(flags.region && { region: flags.region }) };
    await migrateZones({ saver, ports, graphs: plans }, location, flags.dryRun ?? false);
  } finally {
    await saver.close();
  }
}

/** Deployments run this by themselves, while the earlier release may still be serving. So it refuses even a SQLite file. */
async function setUp(saver: Saver): Promise<void> {
  for (const store of zoneStores(saver)) {
    const format = await formatAccessOf(store).open();
    if (format !== undefined) checkFormat(`The ${store.kind} store`, format);
  }
  await setUpStore(saver);
  print(`${await describe(saver)} has format ${storeFormat}`);
}

/** No machine may be in every zone, so each is migrated where its rules allow it, and the others are left to another call. */
async function migrateZones(context: MigrationContext, location: ProcessLocation, dryRun: boolean): Promise<void> {
  const refusals: AgentmaticError[] = [];
  const allowed: Saver[] = [];
  for (const store of zoneStores(context.saver)) {
    const format = await formatAccessOf(store).open();
    const refusal = format === undefined ? undefined : await findRegionProblem(store, location);
    if (!refusal) allowed.push(store);
    else if (format !== storeFormat || !context.saver.zones) refusals.push(refusal);
  }
  for (const saver of allowed) {
    const check = () => checkKeys(saver, location);
    const report = await migrateStore({ ...context, saver }, { dryRun, check, onProgress: createProgressPrinter() });
    await (dryRun ? printDryRun(saver, report) : printResult(saver, report));
  }
  if (refusals[0]) throw refusals[0];
}

/** The steps read every tenant's content. Each residency rule includes the region of its store. */
async function findRegionProblem(store: Saver, location: ProcessLocation): Promise<AgentmaticError | undefined> {
  const { region } = await store.identity();
  if (region === "" || region === location.region) return undefined;
  if ((await isInStoreZone(location, store)) && !(await findBlockingRule(store, location.region))) return undefined;
  const text = `${await describe(store)} is in ${region} and was not migrated, because this machine's region is ${location.region || "not set"}. Migrate it from ${region}, with --region or AGENTMATIC_REGION set.`;
  return new AgentmaticError("ResidencyViolation", text);
}

/**
 * Applies the key checks of a starting process, before the store is changed. Graphs with only a checkpointer may have stored plain
 * and encrypted runs side by side. No one setting reads both, so such a store needs only the keys that a step asks for.
 */
async function checkKeys(store: Saver, location: ProcessLocation): Promise<void> {
  const encrypted = encryptedStoreOf(store);
  const sample = await (encrypted?.ciphertext ?? store)
    .listRuns({ limit: maxRunsPerQuery, omitInput: true })
    .catch((thrown: unknown) => (isUnreadable(thrown) ? [] : Promise.reject(thrown)));
  const kinds = new Set(sample.map(({ spec }) => spec.settings !== undefined && isEncrypted(spec.settings)));
  if (kinds.size > 1) return;
  if (kinds.has(true) && !encrypted)
    throw new AgentmaticError("FailedPrecondition", "The store is encrypted. Set AGENTMATIC_ENCRYPTION_KEYS.");
  await checkStoreReadable(store, location, true);
}

function createProgressPrinter(): NonNullable<MigrateStoreOptions["onProgress"]> {
  let nextMs = performance.now() + progressIntervalMs;
  return (phase, { subject, count }) => {
    if (performance.now() < nextMs) return;
    nextMs = performance.now() + progressIntervalMs;
    print(`${phase} ${subject}: ${count} so far`);
  };
}

async function printResult(store: Saver, { format, counts }: MigrationReport): Promise<void> {
  if (format === undefined)
    print(`the ${store.kind} store was new, so nothing was converted. If you expected data, check --store`);
  for (const { subject, count } of counts) print(`${subject} converted: ${count}`);
  print(`${await describe(store)} has format ${storeFormat}`);
}

async function printDryRun(store: Saver, { format, counts, readMs }: MigrationReport): Promise<void> {
  if (format === undefined) return print(`the ${store.kind} store is new, so it has nothing to convert`);
  for (const { subject, count } of counts) print(`${subject} to convert: ${count}`);
  const startMs = performance.now();
  await store.members();
  const writeMs = (performance.now() - startMs) * roundTripsPerRecord;
  // The migration reads everything twice: to check it, and to convert it.
  const totalMs = counts.reduce((sum, { count }) => sum + count * writeMs, 2 * readMs);
  print(`converting would take about ${Math.ceil(totalMs / 1_000)} s, plus the time to build missing indexes`);
  print(`${await describe(store)} was not changed`);
}

async function describe(store: Saver): Promise<string> {
  return `the ${store.kind} store ${(await store.identity()).id}`;
}

function print(line: string): void {
  console.log(`agentmatic-worker: ${line}`);
}
