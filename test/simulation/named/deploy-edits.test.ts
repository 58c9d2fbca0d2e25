/** Edits generated programs while they wait. A run must keep its past, and take the rest of its steps from the new code. */
import { expect, test } from "vitest";
import { type NodeRunContext, raceWaits, workflow } from "../../../src/mod.ts";
import { replayable, scaled } from "../../support/seed.ts";
import { hourMs, Site } from "../../support/simulation/site.ts";

interface Step {
  readonly type: "task" | "sleep" | "signal" | "question" | "race";
  /** Unique in the program. */
  readonly label: string;
  /** Several steps can share one. */
  readonly name: string;
  readonly hasId: boolean;
  readonly hours: number;
  readonly hasExtraBranch?: boolean;
}

/** A step in the old and the new code. Only the edited place has two different ones. */
interface Place {
  readonly old: Step | undefined;
  readonly new: Step | undefined;
}

interface Scenario {
  readonly places: readonly Place[];
  readonly edited: number;
  readonly rounds: number;
  /** The wait at which the new code is deployed. */
  readonly at: { readonly round: number; readonly index: number };
}

type Release = "old" | "new" | "patched";

const programCount = scaled(15, 1_500);

function generateScenario(random: () => number): Scenario {
  const below = (limit: number) => Math.floor(random() * limit);
  const pick = <T>(items: readonly T[]) => items[below(items.length)]!;
  let count = 0;
  const step = (type = pick(["task", "task", "task", "sleep", "sleep", "signal", "question", "race"] as const)) => ({
    type,
    label: `${type}${++count}`,
    name: pick(["a", "b", "c"]),
    hasId: random() < 0.3,
    hours: count,
  });
  const steps: Step[] = Array.from({ length: 3 + below(4) }, () => step());
  steps.splice(below(steps.length), 0, step(pick(["sleep", "signal", "race"] as const)));
  const places: Place[] = steps.map((each) => ({ old: each, new: each }));
  const edited = below(places.length);
  const old = steps[edited]!;
  const changed =
    old.type === "race" ? { hasExtraBranch: true } : old.type === "sleep" ? { hasId: !old.hasId } : { name: "z" };
  const edit = pick(["insert", "remove", "change"]);
  if (edit === "insert") places.splice(edited, 0, { old: undefined, new: step() });
  else places[edited] = { old, new: edit === "remove" ? undefined : { ...old, ...changed } };
  const waits = places.flatMap((place, index) => (place.old && place.old.type !== "task" ? index : []));
  const rounds = 1 + below(2);
  return { places, edited, rounds, at: { round: below(rounds), index: pick(waits) } };
}

/** What the test sees of a step: the effect of a task, or the wait at which the run pauses. */
function describeStep({ type, label, name, hours, hasExtraBranch }: Step, round: number): string {
  if (type === "task") return `${label}/${round}`;
  if (type === "sleep") return `sleep ${hours}`;
  if (type !== "race") return `${type} ${name}`;
  return [`signal ${name}`, `sleep ${hours}`, ...(hasExtraBranch ? ["signal extra"] : [])].sort().join(", ");
}

function expectedTrace({ places, rounds, at }: Scenario, release: Release): string[] {
  return Array.from({ length: rounds }, (_, round) =>
    places.flatMap((place, index) => {
      const isPast = round < at.round || (round === at.round && index <= at.index);
      const step = isPast || release === "old" ? place.old : place.new;
      return step ? describeStep(step, round) : [];
    }),
  ).flat();
}

async function runStep(site: Site, ctx: NodeRunContext, step: Step, round: number): Promise<unknown> {
  const { type, name, hours } = step;
  const label = `${step.label}/${round}`;
  const options = step.hasId ? { id: label } : {};
  if (type === "sleep") return await ctx.sleep(hours * hourMs, options);
  if (type === "signal") return await ctx.waitForSignal(name, options);
  if (type === "question") return ctx.interrupt(name, options);
  if (type === "task") return await ctx.task({ name, ...options }, () => void site.effects.push(label));
  const extra = step.hasExtraBranch && { extra: { signal: "extra" } };
  return await raceWaits(ctx, { event: { signal: name }, late: { sleep: hours * hourMs }, ...extra }, options);
}

function define(site: Site, { places, edited, rounds }: Scenario, release: Release) {
  const flow = workflow({ name: "flow", patches: release === "patched" ? ["edit"] : [] }, async (_: string, ctx) => {
    for (let round = 0; round < rounds; round++)
      for (const [index, place] of places.entries()) {
        const isNew = release === "patched" ? index === edited && ctx.patched("edit") : release === "new";
        const step = isNew ? place.new : place.old;
        if (step) await runStep(site, ctx, step, round);
      }
  });
  return { flow };
}

/** Starts the old code, and ends one wait after another. A race ends by its signal or by its timeout, depending on its length. */
async function play(scenario: Scenario, release: Release) {
  const site = new Site();
  const { places, at } = scenario;
  const countWaits = (some: readonly Place[]) => some.filter(({ old }) => old && old.type !== "task").length;
  const deployAtPause = at.round * countWaits(places) + countWaits(places.slice(0, at.index));
  let passesCheck: boolean | undefined;
  await site.deploy(define(site, scenario, "old"));
  await site.submit("run");
  for (let pause = 0; ; pause++) {
    const { status, interrupts } = await site.get("run");
    if (status !== "interrupted" || pause > 50)
      return await site.stop().then(() => ({ status, trace: site.effects, passesCheck }));
    const hoursUntil = (untilMs: number) => Math.round((untilMs - site.ports.clock.wallMs()) / hourMs);
    const seen = interrupts.map(({ value, wait }) =>
      wait?.signal ? `signal ${wait.signal}` : wait ? `sleep ${hoursUntil(wait.untilMs!)}` : `question ${value}`,
    );
    site.effects.push(seen.sort().join(", "));
    if (pause === deployAtPause) {
      passesCheck = (await site.check(define(site, scenario, release))).ok;
      await site.deploy(define(site, scenario, release));
    }
    const [{ id, wait }] = interrupts as [(typeof interrupts)[number]];
    const untilMs = interrupts.find((each) => each.wait?.untilMs)?.wait?.untilMs;
    if (!wait) await site.act(site.run("run").answer(id, true));
    else if (wait.signal && (!untilMs || hoursUntil(untilMs) % 2 === 0)) await site.signal("run", wait.signal);
    else await site.ports.advance(untilMs! - site.ports.clock.wallMs() + 3_000);
  }
}

/** Whether the edit is one that the check cannot see, by the limits in docs/guides/changing-code.md. */
function isListedLimit({ places, edited, rounds, at }: Scenario): boolean {
  const nameOf = (step: Step | undefined) => step && (step.type === "sleep" ? "sleep" : step.type + step.name);
  const { old, new: added } = places[edited]!;
  const step = old ?? added!;
  const neighbours = [edited - 1, edited + 1].map(
    (index) => places[rounds > 1 ? (index + places.length) % places.length : index]?.old,
  );
  const hasTwin = neighbours.some((other) => nameOf(other) === nameOf(step) && !other!.hasId);
  const past = places.filter((_, index) => index !== edited && (at.round > 0 || index <= at.index));
  const wasOnlyPastCall = old !== undefined && past.every((place) => nameOf(place.old) !== nameOf(old));
  const repeatsCurrentWait = !old && step.type !== "sleep" && nameOf(places[at.index]!.old) === nameOf(step);
  return !step.hasId && ((step.type !== "task" && hasTwin) || wasOnlyPastCall || repeatsCurrentWait);
}

test("unchanged programs pass the check, edits behind patched are right, and other wrong results are reported", async () => {
  await replayable(async (random) => {
    const counts = { right: 0, reported: 0, limit: 0 };
    for (let number = 0; number < programCount; number++) {
      const scenario = generateScenario(random);
      const message = JSON.stringify(scenario);
      for (const release of ["old", "patched"] as const) {
        const right = { status: "succeeded", trace: expectedTrace(scenario, release), passesCheck: true };
        expect(await play(scenario, release), `${release}: ${message}`).toEqual(right);
      }
      const { status, trace, passesCheck } = await play(scenario, "new");
      if (status === "succeeded" && String(trace) === String(expectedTrace(scenario, "new"))) counts.right++;
      else if (passesCheck === false) counts.reported++;
      else {
        expect(isListedLimit(scenario), `${status}, ${trace}: ${message}`).toBe(true);
        counts.limit++;
      }
    }
    expect(counts.right).toBeGreaterThan(0);
    expect(counts.reported).toBeGreaterThan(counts.limit);
  });
}, 1_800_000);
