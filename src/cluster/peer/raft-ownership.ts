/** Implements `Ownership` by proposing commands to the Raft log. */
import { AgentmaticError, invalid } from "../../errors.ts";
import type { Logger } from "../../ports.ts";
import type { Assignment, Ownership, OwnershipListener, PeerProcess } from "../../run/peer-ownership-interface.ts";
import type { ConsensusOutageTracker } from "./consensus-outage-tracker.ts";
import type { Proposer } from "./proposer.ts";
import type { OwnershipCommand } from "./state/ownership-commands.ts";
import type { BatchOutcome, CommandResult } from "./state/ownership-state.ts";

const leaveTimeoutMs = 1500;

interface Registration {
  readonly owner: PeerProcess;
  readonly listener: OwnershipListener;
}

export class RaftOwnership implements Ownership {
  readonly #proposer: Proposer;
  readonly #health: ConsensusOutageTracker;
  readonly #region: string;
  readonly #logger: Logger;
  #registration: Registration | undefined;
  /** The registration in progress: the first one, or a new one after this process was declared dead. */
  #registering: Promise<void> | undefined;

  constructor(proposer: Proposer, health: ConsensusOutageTracker, region: string, logger: Logger) {
    this.#proposer = proposer;
    this.#health = health;
    this.#region = region;
    this.#logger = logger;
  }

  get problem(): string | undefined {
    return this.#health.problem;
  }

  onChange(listener: () => void): () => void {
    return this.#health.onChange(listener);
  }

  async enter(owner: PeerProcess, listener: OwnershipListener): Promise<void> {
    this.#registration = { owner, listener };
    await this.#register(owner);
  }

  async admit(runId: string): Promise<void> {
    await this.#propose({ type: "admit", runId });
  }

  async assign({ runId, attempt, workerId, coordinatorId }: Omit<Assignment, "epoch">): Promise<Assignment> {
    if (coordinatorId !== this.#registration?.owner.coordinatorId) {
      throw invalid(
        "coordinatorId",
        `"${coordinatorId}" is not the coordinator of this process; call enter() with it first`,
      );
    }
    const result = await this.#propose({ type: "assign", runId, attempt, workerId });
    if (result.type === "assigned") return result.assignment;
    throw new AgentmaticError(
      "StaleAttempt",
      `Cannot assign attempt ${attempt} of run ${runId}: a later attempt is already assigned.`,
    );
  }

  finish(runId: string): void {
    this.#proposer.submitInBackground({ type: "finish", runId });
  }

  async leave(): Promise<void> {
    if (!this.#registration) return;
    this.#registration = undefined;
    // This can time out when all peers stop together. The failure detector then handles the departure.
    await this.#proposer.submit({ type: "leave" }, leaveTimeoutMs).catch(() => {});
  }

  onRunsMoved({ departed: gone, taken }: Pick<BatchOutcome, "departed" | "taken">): void {
    if (!this.#registration) return;
    const { owner, listener } = this.#registration;
    for (const departed of gone) this.#notifySafely(() => listener.departed(departed));
    const runIds = taken.get(owner.coordinatorId);
    if (runIds) this.#notifySafely(() => listener.take(runIds));
  }

  /** Calls a listener and logs its errors. Crashing would not help, because a restart applies the same entry again. */
  #notifySafely(call: () => void): void {
    try {
      call();
    } catch (thrown) {
      this.#logger.log("error", "An ownership listener threw an error", {
        error: AgentmaticError.from(thrown).message,
      });
    }
  }

  /** Proposes a command. If this process was declared dead, it registers again and retries once. */
  async #propose(command: OwnershipCommand): Promise<CommandResult> {
    const { owner } = this.#registration ?? {};
    if (!owner)
      throw new AgentmaticError(
        "Unavailable",
        "This process is not registered with the peers: it has not joined the cluster yet, or has left it.",
      );
    const first = await this.#proposer.submit(command);
    if (first.type !== "refused" || first.reason === "stale") return first;
    if (first.reason === "full") {
      throw new AgentmaticError(
        "ResourceExhausted",
        "The cluster has reached its limit of unfinished runs. Retry after some runs have finished.",
        {
          retryAfterMs: 1000,
        },
      );
    }
    await this.#register(owner);
    const second = await this.#proposer.submit(command);
    if (second.type !== "refused" || second.reason === "stale") return second;
    throw new AgentmaticError(
      "Unavailable",
      "The cluster repeatedly declared this process dead. Check its network connection and CPU load.",
    );
  }

  #register(owner: PeerProcess): Promise<void> {
    this.#registering ??= this.#proposer
      .submit({ type: "enter", owner: { ...owner, region: this.#region } })
      .then(() => {})
      .finally(() => {
        this.#registering = undefined;
      });
    return this.#registering;
  }
}
