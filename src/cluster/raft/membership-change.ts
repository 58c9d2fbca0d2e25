/**
 * Membership changes as pure functions. A single step applies directly, because the old and new majorities overlap
 * (dissertation §4.1). Multiple steps go through a joint configuration (§4.3).
 */
import { invalid } from "../../errors.ts";
import type { ConfChange, ConfChangeStep, ConfState, MemberId } from "./types.ts";

export function isJoint(conf: ConfState): boolean {
  return conf.outgoing.length > 0;
}

/** Returns the sorted IDs of all voters and learners. */
export function membersOf(conf: ConfState): readonly MemberId[] {
  return sorted([...conf.voters, ...conf.outgoing, ...conf.learners]);
}

/** Returns the configuration after a change. A change without steps leaves the joint configuration, if there is one. */
export function applyChange(conf: ConfState, change: ConfChange): ConfState {
  if (change.steps.length === 0) return isJoint(conf) ? leaveJointConf(conf) : conf;
  if (isJoint(conf))
    throw invalid(
      "change",
      "cannot change members during a joint configuration; leave it first with a change that has no steps",
    );
  if (change.transition === "auto" && change.steps.length === 1) return withSteps(conf, change.steps);
  // Without outgoing voters, the configuration would not count as joint and could never be left.
  if (conf.voters.length === 0) throw invalid("change", "cannot enter a joint configuration when there are no voters");
  const joint = { ...conf, outgoing: conf.voters, autoLeave: change.transition !== "joint-explicit" };
  return withSteps(joint, change.steps);
}

function leaveJointConf(conf: ConfState): ConfState {
  const learners = sorted([...conf.learners, ...conf.learnersNext]);
  return { voters: conf.voters, outgoing: [], learners, learnersNext: [], autoLeave: false };
}

function withSteps(conf: ConfState, steps: readonly ConfChangeStep[]): ConfState {
  const next = steps.reduce(withStep, conf);
  if (next.voters.length === 0)
    throw invalid("change.steps", "the change would leave no voters; keep or add at least one", "no-voters");
  return next;
}

function withStep(conf: ConfState, { type, id }: ConfChangeStep): ConfState {
  const rest = {
    ...conf,
    voters: without(conf.voters, id),
    learners: without(conf.learners, id),
    learnersNext: without(conf.learnersNext, id),
  };
  if (type === "remove") return rest;
  if (type === "add-voter") return { ...rest, voters: sorted([...rest.voters, id]) };
  // A member cannot be both voter and learner, so an outgoing voter is demoted only when the joint configuration ends.
  if (conf.outgoing.includes(id)) return { ...rest, learnersNext: sorted([...rest.learnersNext, id]) };
  return { ...rest, learners: sorted([...rest.learners, id]) };
}

function without(ids: readonly MemberId[], id: MemberId): readonly MemberId[] {
  return ids.filter((other) => other !== id);
}

/** Sorting keeps the order of outgoing messages deterministic. */
function sorted(ids: readonly MemberId[]): readonly MemberId[] {
  return [...new Set(ids)].sort((a, b) => a - b);
}
