/**
 * The persistent identity of a member (`member.json`), which distinguishes a restarted peer from one that lost its
 * disk.
 */
import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import type { MemberId } from "../../raft/types.ts";
import type { DataDirectory } from "../log/file-system-interface.ts";
import type { Hello, Introduction } from "../peer-protocol-types.ts";

const fileName = "member.json";
const format = 1;

interface IdentityFile extends Hello {
  readonly format: number;
  /** False until enough peers have recorded this disk ID. An inactive member has never voted. */
  readonly active: boolean;
  /** The disk IDs of the other members, by member ID. */
  readonly met: Readonly<Record<string, string>>;
}

export class MemberIdentity {
  readonly #folder: DataDirectory;
  #contents: IdentityFile;
  #saving: Promise<void> = Promise.resolve();

  private constructor(folder: DataDirectory, contents: IdentityFile) {
    this.#folder = folder;
    this.#contents = contents;
  }

  /**
   * Loads the identity, or creates it from `initial`. Throws `FailedPrecondition` if the directory belongs to another
   * peer.
   */
  static async open(
    folder: DataDirectory,
    initial: Omit<Hello, "disk" | "boot">,
    { ids }: Ports,
  ): Promise<MemberIdentity> {
    const bytes = await folder.read(fileName);
    const before = bytes && parseIdentityFile(folder, bytes);
    if (before && (before.address !== initial.address || before.zone !== initial.zone)) {
      const owner = `peer ${before.address}${before.zone && ` of zone ${before.zone}`}`;
      throw new AgentmaticError(
        "FailedPrecondition",
        `The data directory ${folder.path} belongs to ${owner}. Give ${initial.address} its own directory.`,
      );
    }
    const contents = before ?? { ...initial, format, disk: ids.next(), boot: 0, active: false, met: {} };
    const identity = new MemberIdentity(folder, contents);
    await identity.#save({ boot: contents.boot + 1 });
    return identity;
  }

  get hello(): Hello {
    const { cluster, zone, address, disk, id, boot } = this.#contents;
    return { cluster, zone, address, disk, id, boot };
  }

  get isActive(): boolean {
    return this.#contents.active;
  }

  /** Marks bootstrapping as complete, after which the member may vote and acknowledge entries. */
  async activate({ cluster, id }: Pick<Hello, "cluster" | "id">): Promise<void> {
    await this.#save({ cluster, id, active: true });
  }

  /**
   * Returns false if the member previously had a different disk ID. A first ID is saved durably before this returns.
   */
  async verifyDisk(id: MemberId, { disk }: Introduction): Promise<boolean> {
    const before = this.#contents.met[id];
    if (before === undefined) void this.#save({ met: { ...this.#contents.met, [id]: disk } });
    await this.#saving;
    return before === undefined || before === disk;
  }

  /** Saves the identity. Writes are serialized, and each one includes all changes so far. */
  #save(change: Partial<IdentityFile>): Promise<void> {
    this.#contents = { ...this.#contents, ...change };
    this.#saving = this.#saving.then(() => {
      const text = `${JSON.stringify(this.#contents, undefined, 2)}\n`;
      return this.#folder.replace(fileName, new TextEncoder().encode(text));
    });
    return this.#saving;
  }
}

function parseIdentityFile(folder: DataDirectory, bytes: Uint8Array): IdentityFile {
  let contents: Partial<IdentityFile> = {};
  try {
    contents = JSON.parse(new TextDecoder().decode(bytes));
  } catch {
    // Invalid JSON is reported below as a damaged file.
  }
  if (contents.format === format && contents.disk && contents.met) return contents as IdentityFile;
  const problem =
    contents.format === undefined
      ? "is damaged: remove this peer from the cluster, empty its data directory, and add it again"
      : `has format ${contents.format}, but this version reads format ${format}. Upgrade agentmatic on this peer.`;
  throw new AgentmaticError("FailedPrecondition", `${folder.path}/${fileName} ${problem}`);
}
