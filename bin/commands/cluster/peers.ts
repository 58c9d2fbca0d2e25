/** `agentmatic peers …`: manages the membership of a Raft cluster. */
import type { Command } from "commander";
import { createMembershipAdminClient } from "../../../adapters/cluster/peers/membership-admin-client.ts";
import type { PeerMember, PeersApi, RemoveOptions } from "../../../src/cluster/peer/admin-api-types.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { formatTable, type Output, outputFor } from "../output.ts";
import { credentials, serversOf } from "./server-connection.ts";

export function definePeers(peers: Command): void {
  peers
    .command("list")
    .description("list members with their role and load")
    .action((_options: object, command: Command) =>
      withPeersClient(command, async (client, output) => {
        const members = await client.members();
        output.print(members, () =>
          formatTable(["PEER", "ROLE", "RUNS", "SLOTS", "QUEUED", "BEHIND"], members.map(rowOf)),
        );
      }),
    );

  peers
    .command("remove <host:port>")
    .description("remove a peer; its runs continue on other peers")
    .option("--force", "allow leaving two voters, which lose quorum if either fails")
    .action((address: string, options: RemoveOptions, command: Command) =>
      withPeersClient(command, (client, output) => remove(client, output, address, options)),
    );

  const changes = {
    add: ["add a peer; it becomes a voter once it has caught up", "was added"],
    transfer: ["make a peer the leader", "leads"],
  } as const;
  for (const [name, [description, done]] of Object.entries(changes)) {
    peers
      .command(`${name} <host:port>`)
      .description(description)
      .action((address: string, _options: object, command: Command) =>
        withPeersClient(command, async (client, output) => {
          await client[name as keyof typeof changes](address);
          output.print({ address, [name]: true }, () => `${address} ${done}`);
        }),
      );
  }
}

async function remove(peers: PeersApi, output: Output, address: string, options: RemoveOptions): Promise<void> {
  await peers.remove(address, options);
  const voterCount = (await peers.members()).filter(({ role }) => role !== "learner").length;
  const advice = voterCount === 2 ? "; the two remaining voters lose quorum if either fails, so add another peer" : "";
  output.print({ address, remove: true, voters: voterCount }, () => `${address} was removed${advice}`);
}

async function withPeersClient(
  command: Command,
  work: (peers: PeersApi, output: Output) => Promise<void>,
): Promise<void> {
  const servers = serversOf(command);
  const client = createMembershipAdminClient(servers, credentials());
  try {
    await work(client, outputFor(command));
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "Unsupported")) throw thrown;
    const text = `${servers.join(", ")}: not a peer with consensus raft. With other backends, change membership through --peers.`;
    throw new AgentmaticError("FailedPrecondition", text);
  } finally {
    await client.close();
  }
}

function rowOf({ address, role, load, behind }: PeerMember): readonly string[] {
  const counts = load ? [load.active, load.slots, load.queued].map(String) : ["-", "-", "-"];
  return [address, role, ...counts, behind === undefined ? "-" : String(behind)];
}
