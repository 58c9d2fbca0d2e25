/** Makes a failing program smaller, one change at a time, for as long as it fails in the same way. */
import { type Effort, explore, type Failure } from "./explore.ts";
import { type Block, blocksOf, contains, type Program, type Step } from "./program.ts";

const maxCandidates = 300;

export async function shrink(failure: Failure, seed: number, effort: Effort): Promise<Failure> {
  const enough = { answerOrders: 12, crashes: failure.schedule.crashes.length > 0 ? Math.max(effort.crashes, 40) : 0 };
  let smallest = failure;
  let candidates = smallerPrograms(failure.program);
  for (let tried = 0; tried < maxCandidates && candidates.length > 0; tried++) {
    const found = await explore(candidates.shift()!, seed, enough);
    if (found?.kind !== failure.kind) continue;
    smallest = found;
    candidates = smallerPrograms(found.program);
  }
  return smallest;
}

function smallerPrograms(program: Program): Program[] {
  // Where only the tasks' arguments tell calls apart, a pause must stay inside its task.
  const needsTasks = !program.hasIds && !program.hasPauseIds && !program.isStrict && contains(program.body, "io");
  return smallerBlocks(program.body, needsTasks).map((body) => ({ ...program, body }));
}

function smallerBlocks(block: Block, needsTasks: boolean): Block[] {
  const removals = block.map((_, index) => block.toSpliced(index, 1));
  const replacements = block.flatMap((step, index) => {
    const inlined = mayInline(step, needsTasks) ? blocksOf(step) : [];
    const simplified = smallerSteps(step, needsTasks).map((smaller) => [smaller]);
    return [...inlined, ...simplified].map((steps) => block.toSpliced(index, 1, ...steps));
  });
  return [...removals, ...replacements];
}

/** An error that loses its `try` or `allSettled` could reach a `Promise.all`, whose result would then depend on timing. */
function mayInline(step: Step, needsTasks: boolean): boolean {
  if (step.kind === "task") return !needsTasks || step.body.every((inner) => !isPause(inner));
  const catches = step.kind === "try" || ("join" in step && step.join.startsWith("settled"));
  return !catches || !contains(blocksOf(step).flat(), "throw");
}

function isPause({ kind }: Step): boolean {
  return kind === "question" || kind === "signal" || kind === "sleep";
}

function smallerSteps(step: Step, needsTasks: boolean): Step[] {
  const smaller = (block: Block) => smallerBlocks(block, needsTasks);
  if (step.kind === "branches") {
    const { branches } = step;
    const fewer = branches.length > 2 ? branches.map((_, index) => branches.toSpliced(index, 1)) : [];
    const shorter = branches.flatMap((branch, index) => smaller(branch).map((block) => branches.with(index, block)));
    return [...fewer, ...shorter].map((each) => ({ ...step, branches: each }));
  }
  if (step.kind === "shared") {
    const { users } = step;
    return users.flatMap((user, index) =>
      smaller(user.body).map((body) => ({ ...step, users: users.with(index, { ...user, body }) })),
    );
  }
  if (!("body" in step)) return [];
  const steps: Step[] = smaller(step.body).map((body) => ({ ...step, body }));
  if (step.kind === "try") steps.push(...smaller(step.handler).map((handler) => ({ ...step, handler })));
  if (step.kind === "loop" && step.count > 2) steps.push({ ...step, count: 2 });
  if (step.kind === "task" && step.isSlow) steps.push({ ...step, isSlow: false });
  if (step.kind === "task" && step.retriedBy) steps.push({ ...step, retriedBy: undefined });
  return steps;
}
