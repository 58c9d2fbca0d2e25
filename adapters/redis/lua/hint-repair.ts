/**
 * Tracks the repair of the index of due times. In a cluster, a failover of the index's server can lose a hint while the thread's server
 * keeps the pause that needs it. A single server replicates both in order, so it cannot.
 *
 * The hash `repair` names the index's `server`. When another one serves the index, all runs are checked twice, because the old
 * server may still accept hints during the first pass. `cursor` is the last run that was checked, `passes` counts the passes that
 * are left, and `from` is the time of the next, in seconds. Any process continues the work of one that has died.
 */
import { indexPrelude } from "./indexes.ts";

const secondsBetweenPasses = 60;

/** Returns nothing, or the current repair: its server, its passes, its cursor and a page of runs. ARGV: count. */
export const readRepairPage: string = `${indexPrelude}
local info = redis.pcall('INFO', 'server')
local server = type(info) == 'string' and string.match(info, 'run_id:(%w+)')
if not server then return false end
local known, passes, cursor, from = unpack(redis.call('HMGET', REPAIR, 'server', 'passes', 'cursor', 'from'))
if known ~= server then
  passes, cursor, from = known and '2' or '0', '', '0'
  redis.call('HSET', REPAIR, 'server', server, 'passes', passes, 'cursor', cursor, 'from', from)
end
if passes == '0' or tonumber(redis.call('TIME')[1]) < tonumber(from) then return false end
return {server, passes, cursor, redis.call('ZRANGEBYLEX', RUNS, cursor == '' and '-' or '(' .. cursor, '+', 'LIMIT', 0, ARGV[1])}
`;

/** Records a checked page, unless the repair has moved on. ARGV: server, passes, cursor, and the next cursor or "" after the last page. */
export const advanceRepair: string = `${indexPrelude}
local server, passes, cursor = unpack(redis.call('HMGET', REPAIR, 'server', 'passes', 'cursor'))
if server ~= ARGV[1] or passes ~= ARGV[2] or cursor ~= ARGV[3] then return 0 end
redis.call('HSET', REPAIR, 'cursor', ARGV[4])
if ARGV[4] == '' then
  redis.call('HSET', REPAIR, 'passes', int(passes - 1), 'from', int(redis.call('TIME')[1] + ${secondsBetweenPasses}))
end
return 1
`;
