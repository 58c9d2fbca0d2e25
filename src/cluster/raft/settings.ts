/** Applies the defaults to a Raft member's options and validates them. */
import { invalid } from "../../errors.ts";
import type { RaftOptions } from "./types.ts";

export type RaftSettings = Required<Omit<RaftOptions, "storage" | "applied">>;

const mebibyte = 1024 * 1024;

export function resolveSettings(options: RaftOptions): RaftSettings {
  const settings: RaftSettings = {
    id: options.id,
    electionTicks: options.electionTicks,
    heartbeatTicks: options.heartbeatTicks,
    random: options.random,
    preVote: options.preVote ?? true,
    checkQuorum: options.checkQuorum ?? true,
    messageBytesMax: options.messageBytesMax ?? mebibyte,
    committedBytesMax: options.committedBytesMax ?? 8 * mebibyte,
    uncommittedBytesMax: options.uncommittedBytesMax ?? 16 * mebibyte,
    inflightMax: options.inflightMax ?? 256,
    inflightBytesMax: options.inflightBytesMax ?? 16 * mebibyte,
  };
  for (const [field, value] of Object.entries(settings)) {
    if (typeof value === "number" && !(Number.isSafeInteger(value) && value > 0)) {
      throw invalid(field, `must be a positive integer, got ${value}`);
    }
  }
  if (settings.electionTicks <= settings.heartbeatTicks) {
    throw invalid(
      "electionTicks",
      `must be greater than heartbeatTicks (${settings.heartbeatTicks}), got ${settings.electionTicks}`,
    );
  }
  return settings;
}
