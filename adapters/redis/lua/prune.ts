/**
 * Prunes in stages that each leave all visible checkpoints intact: first hide the checkpoints, then delete unreferenced
 * data. A commit is hidden if no span in the order set contains it.
 */
import { addBarriersHelper } from "./admission-barriers.ts";
import { readPrelude, threadPrelude } from "./helpers.ts";

const deleteRecordHelper = `${addBarriersHelper}
local function deleteRecord(id)
  redis.call('HDEL', DATA, 'spec:' .. id, 'state:' .. id, 'lease:' .. id, 'inline:' .. id)
  if redis.call('ZREM', ORDER, 'r' .. id) == 1 then addBarriers({id}) end
end`;

/** Deletes the record of a run that has ended. ARGV: its ID. */
export const deleteRecord: string = `${readPrelude}${deleteRecordHelper}
deleteRecord(ARGV[1])
return 1
`;

/**
 * Hides commits, provided the thread is idle and unchanged since planning. ARGV: expected epoch, seq, tickets and last
 * prune ID; this prune's ID; a paused run that may hold the thread or ""; a run whose record to delete or ""; commits.
 */
export const hide: string = `${readPrelude}${deleteRecordHelper}
local head = redis.call('HMGET', HEAD, 'epoch', 'seq', 'tickets', 'pruned', 'active')
if head[5] and head[5] ~= ARGV[6] then return {'busy', head[5]} end
for i = 1, 3 do
  if (head[i] or '') ~= ARGV[i] then return {'changed'} end
end
if (head[4] or '') ~= ARGV[4] and head[4] ~= ARGV[5] then return {'changed'} end
for i = 8, #ARGV do
  local meta = redis.call('HGET', DATA, 'm:' .. ARGV[i])
  if meta then
    local header = headerOf(meta)
    local name = checkpointKey(header)
    local isLast = seqOf(name) == ARGV[i]
    removeFromSpan(header[1], tonumber(ARGV[i]))
    if redis.call('HGET', DATA, 'n:' .. name) == ARGV[i] then redis.call('HDEL', DATA, 'n:' .. name) end
    if isLast then dropWrites(name) end
  end
end
if ARGV[7] ~= '' then deleteRecord(ARGV[7]) end
redis.call('HSET', HEAD, 'pruned', ARGV[5])
return {'ok'}
`;

/**
 * Exits unless ARGV[1] is still the latest prune. A later prune cleans up all hidden commits itself, and the thread may
 * have been recreated.
 */
const exitIfSuperseded = `if (redis.call('HGET', HEAD, 'pruned') or '') ~= ARGV[1] then return 0 end`;

/** Deletes hidden commits. A visible one belongs to a recreated thread and is kept. ARGV: last prune ID, commits. */
export const drop: string = `${readPrelude}
${exitIfSuperseded}
local listed = redis.call('HGET', HEAD, 'seq')
for i = 2, #ARGV do
  local meta = redis.call('HGET', DATA, 'm:' .. ARGV[i])
  if meta and not isVisible(meta, ARGV[i], listed) then
    redis.call('HDEL', DATA, 'm:' .. ARGV[i], 'v:' .. ARGV[i])
  end
end
return 1
`;

/**
 * Replaces hidden commits with trimmed copies, deleting first so that it works when Redis is out of memory. ARGV: last
 * prune ID, then seq, meta and values per commit.
 */
export const shrink: string = `${readPrelude}
${exitIfSuperseded}
local listed = redis.call('HGET', HEAD, 'seq')
for i = 2, #ARGV, 3 do
  local meta = redis.call('HGET', DATA, 'm:' .. ARGV[i])
  if meta and not isVisible(meta, ARGV[i], listed) then
    redis.call('HDEL', DATA, 'm:' .. ARGV[i], 'v:' .. ARGV[i])
    redis.call('HSET', DATA, 'm:' .. ARGV[i], ARGV[i + 1], 'v:' .. ARGV[i], ARGV[i + 2])
  end
end
return 1
`;

/** Reads the head fields that a prune plan depends on, including the active run. */
export const readPlanInputs: string = `${threadPrelude}
return redis.call('HMGET', HEAD, 'epoch', 'seq', 'tickets', 'pruned', 'active', 'checkpoint')
`;
