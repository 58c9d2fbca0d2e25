/** A coordinator and workers in one process. Every frame between them is encoded to protobuf bytes and decoded again. */
import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { createRouterTransport } from "@connectrpc/connect";
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import type { QueueOptions } from "../../../src/cluster/coordinator/queue/limits.ts";
import { Worker, type WorkerOptions } from "../../../src/cluster/worker/worker.ts";
import type { Plan } from "../../../src/engine/graph/execution-plan.ts";
import { type ChannelSpec, CompiledGraph, MemorySaver, type Ports, type Saver } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import type { Dialer, ToCoordinator, ToWorker, WorkerEndpoint } from "../../../src/run/worker-protocol-types.ts";
import { LinkRequestSchema, LinkResponseSchema } from "../../../src/server/rpc/gen/agentmatic/v1/worker_pb.ts";
import { runClient } from "../../../src/server/rpc/runs/client.ts";
import { runRoutes } from "../../../src/server/rpc/runs/routes.ts";
import {
  decodeLinkRequest,
  decodeLinkResponse,
  encodeLinkRequest,
  encodeLinkResponse,
} from "../../../src/server/rpc/worker/proto-conversion.ts";
import { RemoteRunner } from "../../../src/server/runs-service/remote-runner.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";

export interface InProcessClusterOptions {
  readonly workers?: number;
  /** Overrides `worker` by position. */
  readonly perWorker?: readonly Partial<WorkerOptions>[];
  readonly queue?: QueueOptions;
  readonly worker?: Partial<WorkerOptions>;
  /** Opens a saver for the coordinator or a worker. Defaults to a shared memory store. */
  readonly saver?: () => Saver;
  /** Whether each worker gets a private memory store. */
  readonly privateStores?: boolean;
  readonly ports?: Ports;
}

export class InProcessCluster {
  readonly coordinator: CoordinatorCore;
  readonly saver: Saver;
  readonly workers: Worker[] = [];
  /** Frames that went to workers. */
  readonly toWorkers: ToWorker[] = [];
  /** Frames received from workers. */
  readonly fromWorkers: ToCoordinator[] = [];
  readonly #linkControllers: Map<string, AbortController> = new Map();
  #service: RunsService | undefined;

  private constructor(saver: Saver, ports: Ports, count: number, { queue = {}, worker }: InProcessClusterOptions) {
    this.saver = saver;
    this.coordinator = new CoordinatorCore({
      saver,
      dialer: this.#dialer(),
      workers: Array.from({ length: count }, (_, index) => `w${index}`),
      ports,
      takeoverMs: 300,
      queue,
      region: worker?.region ?? "",
    });
  }

  static async start(plans: readonly Plan[], options: InProcessClusterOptions = {}): Promise<InProcessCluster> {
    const { workers = 2, worker = {}, privateStores = false, ports = systemPorts } = options;
    const store = new MemoryStore();
    const open = options.saver ?? (() => new MemorySaver({ store }));
    const cluster = new InProcessCluster(open(), ports, workers, options);
    for (let i = 0; i < workers; i++) {
      const saver = privateStores ? new MemorySaver() : open();
      const instance = new Worker({
        graphs: plans,
        saver,
        ports,
        slots: 8,
        ...worker,
        ...options.perWorker?.[i],
      });
      await instance.start();
      cluster.workers.push(instance);
    }
    return cluster;
  }

  bind<S extends ChannelSpec>(graph: CompiledGraph<S>): CompiledGraph<S> {
    const { coordinator, saver } = this;
    return new CompiledGraph<S>(graph.plan, { checkpointer: saver, cluster: { runner: () => coordinator } });
  }

  /** Like `bind`, but submits runs through the runs API, as a client of peers does. */
  asClient<S extends ChannelSpec>(graph: CompiledGraph<S>): CompiledGraph<S> {
    const { coordinator, saver } = this;
    this.#service ??= new RunsService(coordinator);
    const runs = runClient(createRouterTransport(runRoutes(this.#service)), systemPorts);
    const runner = new RemoteRunner({ runs, saver, ports: systemPorts });
    return new CompiledGraph<S>(graph.plan, { checkpointer: saver, cluster: { runner: () => runner } });
  }

  /** Breaks every link without stopping the coordinator or the workers. */
  disconnect(): void {
    for (const controller of this.#linkControllers.values()) controller.abort();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#service?.close();
    await this.coordinator.close();
    for (const worker of this.workers) await worker.close();
  }

  #dialer(): Dialer {
    return {
      dial: (address) => {
        const endpoint = (): WorkerEndpoint => this.workers[Number(address.slice(1))]!.endpoint;
        return {
          describe: (signal) => endpoint().describe(signal),
          link: (inbound, signal) => this.#link(address, endpoint(), inbound, signal),
          execute: (run, signal) => endpoint().execute(run, signal),
          close: async () => {},
        };
      },
    };
  }

  async *#link(address: string, endpoint: WorkerEndpoint, inbound: AsyncIterable<ToWorker>, signal: AbortSignal) {
    const controller = new AbortController();
    this.#linkControllers.set(address, controller);
    const requests = this.#requests(inbound);
    for await (const frame of endpoint.link(requests, AbortSignal.any([signal, controller.signal]))) {
      if (controller.signal.aborted) throw new Error("connection reset");
      const bytes = toBinary(LinkResponseSchema, encodeLinkResponse(frame));
      const read = decodeLinkResponse(fromBinary(LinkResponseSchema, bytes));
      this.fromWorkers.push(read);
      yield read;
    }
    if (controller.signal.aborted) throw new Error("connection reset");
  }

  async *#requests(inbound: AsyncIterable<ToWorker>): AsyncGenerator<ToWorker> {
    for await (const frame of inbound) {
      const bytes = toBinary(LinkRequestSchema, encodeLinkRequest(frame));
      const read = decodeLinkRequest(fromBinary(LinkRequestSchema, bytes));
      this.toWorkers.push(read);
      yield read;
    }
  }
}
