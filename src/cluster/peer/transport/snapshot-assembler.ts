/** Reassembles a snapshot from the chunks received on one connection. */
import { AgentmaticError, invalid } from "../../../errors.ts";
import type { PeerFrame, SnapshotMessage } from "../peer-protocol-types.ts";

/** The size limit, which is larger than a snapshot with the maximum number of runs. */
const maxSnapshotBytes = 512 * 1024 * 1024;

export class SnapshotAssembler {
  #message: SnapshotMessage | undefined;
  #chunks: Uint8Array[] = [];
  #bytes = 0;

  /**
   * Adds a chunk and returns the complete message after the last one. Throws `InvalidArgument` if the first chunk is
   * missing.
   */
  addChunk({ message, data, last }: PeerFrame & { readonly type: "part" }): SnapshotMessage | undefined {
    if (message) {
      this.#message = message;
      this.#chunks = [];
      this.#bytes = 0;
    }
    if (!this.#message) throw invalid("snapshot.message", "is required in the first chunk of a snapshot");
    this.#chunks.push(data);
    this.#bytes += data.length;
    if (this.#bytes > maxSnapshotBytes) {
      throw new AgentmaticError(
        "ResourceExhausted",
        `The Raft snapshot received from a peer exceeds the limit of ${maxSnapshotBytes} bytes.`,
      );
    }
    if (!last) return undefined;
    const whole = { ...this.#message, snapshot: { ...this.#message.snapshot, data: this.#concatenate() } };
    this.#message = undefined;
    this.#chunks = [];
    return whole;
  }

  #concatenate(): Uint8Array {
    const data = new Uint8Array(this.#bytes);
    let offset = 0;
    for (const chunk of this.#chunks) {
      data.set(chunk, offset);
      offset += chunk.length;
    }
    return data;
  }
}
