/**
 * A prune in steps, each of which leaves every checkpoint that can be seen whole: first those that go are hidden, then
 * what nobody needs is dropped. A hidden commit is one that no span of the order has.
 */
import { barring } from "./bars.ts";
import { reading, thread } from "./lua.ts";

/**
 * The one step that must find the thread idle, and as it was when the plan was made. ARGV: epoch, seq, tickets and last
 * prune then; this prune; "" or a run whose record goes with them; commits.
 */
export const hide: string = `${reading}${barring}
local h = redis.call('HMGET', H, 'epoch', 'seq', 'tickets', 'pruned', 'active')
if h[5] then return {'busy', h[5]} end
for i = 1, 3 do
  if (h[i] or '') ~= ARGV[i] then return {'again'} end
end
if (h[4] or '') ~= ARGV[4] and h[4] ~= ARGV[5] then return {'again'} end
for i = 7, #ARGV do
  local meta = redis.call('HGET', D, 'm:' .. ARGV[i])
  if meta then
    local head = headOf(meta)
    local name = nameOf(head)
    local isLast = seqOf(name) == ARGV[i]
    takeOut(head[1], tonumber(ARGV[i]))
    if redis.call('HGET', D, 'n:' .. name) == ARGV[i] then redis.call('HDEL', D, 'n:' .. name) end
    if isLast then dropWrites(name) end
  end
end
if ARGV[6] ~= '' then
  redis.call('HDEL', D, 'spec:' .. ARGV[6], 'state:' .. ARGV[6], 'lease:' .. ARGV[6])
  if redis.call('ZREM', Z, 'r' .. ARGV[6]) == 1 then bar({ARGV[6]}) end
end
redis.call('HSET', H, 'pruned', ARGV[5])
return {'ok'}
`;

/**
 * Ends a script unless ARGV[1] still is the last prune that has hidden anything. A later one tidies up all that is hidden
 * by its own plan, and its thread may be a new one of the same name.
 */
const unlessOvertaken = `if (redis.call('HGET', H, 'pruned') or '') ~= ARGV[1] then return 0 end`;

/** ARGV: last prune; commits. One that can be seen stays: the thread was made anew meanwhile. */
export const drop: string = `${reading}
${unlessOvertaken}
local listed = redis.call('HGET', H, 'seq')
for i = 2, #ARGV do
  local meta = redis.call('HGET', D, 'm:' .. ARGV[i])
  if meta and not isSeen(meta, ARGV[i], listed) then
    redis.call('HDEL', D, 'm:' .. ARGV[i], 'v:' .. ARGV[i])
  end
end
return 1
`;

/** Begins by a removal, so that it is taken without memory too. ARGV: last prune; commit, meta, values for each. */
export const shrink: string = `${reading}
${unlessOvertaken}
local listed = redis.call('HGET', H, 'seq')
for i = 2, #ARGV, 3 do
  local meta = redis.call('HGET', D, 'm:' .. ARGV[i])
  if meta and not isSeen(meta, ARGV[i], listed) then
    redis.call('HDEL', D, 'm:' .. ARGV[i], 'v:' .. ARGV[i])
    redis.call('HSET', D, 'm:' .. ARGV[i], ARGV[i + 1], 'v:' .. ARGV[i], ARGV[i + 2])
  end
end
return 1
`;

/** What a plan is made for, and which run, if any, is not over. */
export const stand: string = `${thread}
return redis.call('HMGET', H, 'epoch', 'seq', 'tickets', 'pruned', 'active', 'checkpoint')
`;
