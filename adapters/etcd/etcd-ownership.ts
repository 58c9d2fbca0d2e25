/** Implements `Ownership` with compare-and-swap updates in etcd. */
import { AgentmaticError, invalid } from "../../src/errors.ts";
import { type Ports, sleep, systemPorts } from "../../src/ports.ts";
import { checkZone } from "../../src/run/ids.ts";
import type { Assignment, Ownership, OwnershipListener, PeerProcess } from "../../src/run/peer-ownership-interface.ts";
import { FailoverClient } from "./failover-client.ts";
import { FinishedRunCleaner } from "./finished-run-cleaner.ts";
import { KeyLayout } from "./key-layout.ts";
import { LeaseMembership } from "./lease-membership.ts";
import { checkOptions, defaultLeaseMs, type EtcdOptions } from "./options.ts";
import { OrphanAdopter } from "./orphan-adopter.ts";
import { OwnershipWriter, type RunUpdater } from "./ownership-writer.ts";
import type { OwnedRun } from "./value-codec.ts";

/** How long a request waits for a quorum. This covers several elections at etcd's default settings. */
const timeoutMs = 10_000;

/** How long shutdown waits for etcd. After that, the other peers notice the expired lease. */
const leaveTimeoutMs = 3_000;

/** The components that live from joining the cluster until leaving it. */
interface Session {
  readonly process: PeerProcess;
  readonly membership: LeaseMembership;
  readonly writer: OwnershipWriter;
  readonly adopter: OrphanAdopter;
  readonly cleaner: FinishedRunCleaner;
}

/**
 * Creates an `Ownership` backed by etcd. It connects on the first call to `enter`.
 *
 * @throws `InvalidArgument` if an option is invalid.
 */
export function openEtcdOwnership(options: EtcdOptions): Ownership & AsyncDisposable {
  return new EtcdOwnership(options);
}

export class EtcdOwnership implements Ownership, AsyncDisposable {
  readonly #options: EtcdOptions;
  readonly #ports: Ports;
  readonly #keys: KeyLayout;
  readonly #servers: FailoverClient;
  readonly #listeners: Set<() => void> = new Set();
  readonly #problems: { servers?: string | undefined; membership?: string | undefined } = {};
  #session: Session | undefined;

  constructor(options: EtcdOptions) {
    checkOptions(options);
    this.#options = options;
    this.#ports = options.ports ?? systemPorts;
    this.#keys = new KeyLayout(options.cluster ?? "agentmatic", options.zone ?? "");
    this.#servers = new FailoverClient(options, this.#ports, (text) => this.#setProblem("servers", text));
  }

  get problem(): string | undefined {
    return this.#problems.servers ?? this.#problems.membership;
  }

  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  async enter(process: PeerProcess, listener: OwnershipListener): Promise<void> {
    const before = this.#session;
    if (before?.process.coordinatorId === process.coordinatorId) return await before.membership.ensureJoined();
    if (before) this.#stop();
    const [servers, keys, ports] = [this.#servers, this.#keys, this.#ports];
    const { peer, leaseMs = defaultLeaseMs } = this.#options;
    const common = { servers, keys, ports, timeoutMs, process };
    const membership = new LeaseMembership({
      ...common,
      peer,
      leaseMs,
      listener: {
        onDeparture: (departed) => {
          this.#notifySafely(() => listener.departed(departed));
          adopter.start();
        },
        onMissedEvents: () => adopter.start(),
        onProblem: (text) => this.#setProblem("membership", text),
      },
    });
    const writer = new OwnershipWriter({ ...common, membership });
    const adopter = new OrphanAdopter({
      ...common,
      writer,
      onDeparture: (departed) => membership.reportDeparture(departed),
      onAdopted: (runIds) => this.#notifySafely(() => listener.take(runIds)),
    });
    const predecessor = await membership.enter();
    this.#session = { process, membership, writer, adopter, cleaner: new FinishedRunCleaner(writer, ports) };
    this.#setProblem("membership", undefined);
    if (predecessor) membership.reportDeparture(predecessor);
    // Adopt runs that were orphaned while no peer was running.
    adopter.start();
  }

  async admit(runId: string): Promise<void> {
    const { process } = this.#requireSession();
    // A repeated admission, such as a client retry on another peer, keeps the current owner. If that owner is dead, the
    // orphan adopter reassigns the run.
    await this.#change(runId, (run) => run ?? { by: process, assigned: undefined });
  }

  async assign({ runId, attempt, workerId, coordinatorId }: Omit<Assignment, "epoch">): Promise<Assignment> {
    const { process } = this.#requireSession();
    if (coordinatorId !== process.coordinatorId) {
      throw invalid(
        "coordinatorId",
        `"${coordinatorId}" is not the coordinator of this process; call enter() with it first`,
      );
    }
    const desired: OwnedRun = { by: process, assigned: { attempt, workerId, epoch: undefined } };
    const run = await this.#change(runId, (found) => {
      if (!found?.assigned || found.assigned.attempt < attempt) return desired;
      if (found.assigned.attempt > attempt) return found;
      if (found.by.coordinatorId !== coordinatorId) return found;
      // Keep an identical assignment: an earlier attempt may have written it and lost the response.
      return found.assigned.workerId === workerId ? found : desired;
    });
    const assigned = run?.assigned;
    if (assigned?.attempt !== attempt || assigned.epoch === undefined) {
      const text = `Cannot assign attempt ${attempt} of run ${runId}: the later attempt ${assigned?.attempt} is already assigned.`;
      throw new AgentmaticError("StaleAttempt", text);
    }
    const { epoch } = assigned;
    return { runId, attempt, workerId: assigned.workerId, coordinatorId: run!.by.coordinatorId, epoch };
  }

  finish(runId: string): void {
    this.#session?.cleaner.add(runId);
  }

  async leave(): Promise<void> {
    const session = this.#endSession();
    if (!session) return;
    const timeout = new AbortController();
    const deadline = sleep(this.#ports.timers, leaveTimeoutMs, timeout.signal).catch(() => undefined);
    await Promise.race([this.#deregister(session), deadline]);
    timeout.abort();
    session.membership.close();
    session.writer.close();
  }

  async #deregister({ cleaner, membership }: Session): Promise<void> {
    try {
      await cleaner.flush();
      await membership.leave();
    } catch (thrown) {
      const { code, message } = AgentmaticError.from(thrown);
      this.#ports.logger.log(
        "warn",
        "Failed to deregister from etcd; other peers will take over when the lease expires",
        { code, error: message },
      );
    }
  }

  /** Closes the connections. Unless `leave` was called, the other peers notice only when the lease expires. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop();
    this.#servers.close();
  }

  #stop(): void {
    const session = this.#endSession();
    session?.membership.close();
    session?.writer.close();
  }

  /** Stops adopting runs and serving requests, and returns the session that ended. */
  #endSession(): Session | undefined {
    const session = this.#session;
    this.#session = undefined;
    this.#setProblem("membership", "this process has left the cluster");
    session?.adopter.close();
    session?.cleaner.close();
    return session;
  }

  #requireSession(): Session {
    if (!this.#session)
      throw new AgentmaticError(
        "Unavailable",
        "This process is not registered in etcd: it has not joined the cluster yet, or has left it.",
      );
    return this.#session;
  }

  async #change(runId: string, decide: RunUpdater): Promise<OwnedRun | undefined> {
    const { writer, cleaner } = this.#requireSession();
    // Not even a run ID may leave its zone.
    checkZone(this.#options.zone ?? "", "runId", runId);
    // A dead-lettered run may have been restarted, so its key must not be deleted.
    cleaner.remove(runId);
    return await writer.update(runId, decide);
  }

  #setProblem(source: "servers" | "membership", text: string | undefined): void {
    const before = this.problem;
    this.#problems[source] = text;
    if (this.problem !== before) for (const listener of this.#listeners) this.#notifySafely(listener);
  }

  /** Calls a listener and logs its errors, so that a faulty listener cannot leave a run without a coordinator. */
  #notifySafely(call: () => void): void {
    try {
      call();
    } catch (thrown) {
      this.#ports.logger.log("error", "An ownership listener threw an error", {
        error: AgentmaticError.from(thrown).message,
      });
    }
  }
}
