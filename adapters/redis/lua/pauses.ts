/** Scripts that replace a record and wake a paused run (P37). The pause itself is part of the commit script. */
import { stateField as field } from "../codec/run-records.ts";
import { permitHelpers } from "./due-hints.ts";
import { releaseHelper, threadPrelude } from "./helpers.ts";
import { takeThreadPrelude } from "./thread-writes.ts";

const withoutInputHelper = `
local function withoutInput(found)
  found[1] = string.sub(found[1], 1, string.find(found[1], '\\n', 1, true) + 1)
  return found
end
`;

/**
 * Replaces a record by compare-and-set, and applies `planRunChange`. ARGV: the proof of a hint or "", run, expected revision, state,
 * "1", "0" or "" for `RunChange.active`, the pause's scope, "1" if the state waits in a line, spec or "", the call's ID, and the token
 * with which the caller has listed the run as live or "". Returns the record.
 */
export const replaceRun: string = `${threadPrelude}${permitHelpers}${releaseHelper}${withoutInputHelper}
local proof, run, revision, state, wanted, scope, isInLine, spec, callId, token = unpack(ARGV)
local old, new, head = stateOf(run), decodeList(state), readHead()
if old and old[${field.callId}] == callId then return {'ok', withoutInput(record(run))} end
if not old or old[${field.revision}] ~= revision then return {'conflict'} end
local isUnfinished, isPaused = not isTerminal(new[${field.status}]), new[${field.status}] == 'interrupted'
if wanted == '1' and (isUnfinished or isPaused) and head.active and head.active ~= run then return {'conflict'} end
local wasUnfinished, wasInLine = not isTerminal(old[${field.status}]), redis.call('HEXISTS', DATA, 'inline:' .. run) == 1
if isUnfinished and token == '' and not (wasUnfinished and (isInLine == '1' or not wasInLine)) then
  return {'unlisted', old[${field.ticket}], old[${field.token}] or ''}
end
local refusal = new[${field.dueMs}] ~= '' and requireHint(proof, run, old, scope, new[${field.dueMs}])
if refusal then return refusal end
new[${field.ticket}], new[${field.callId}] = old[${field.ticket}], callId
new[${field.token}] = token ~= '' and token or old[${field.token}] or ''
if spec == '' then new[${field.forkCheckpoint}] = old[${field.forkCheckpoint}] else redis.call('HSET', DATA, 'spec:' .. run, spec) end
redis.call('HSET', DATA, 'state:' .. run, encodeList(new))
if isInLine == '1' then redis.call('HSET', DATA, 'inline:' .. run, '1') else redis.call('HDEL', DATA, 'inline:' .. run) end
local holds = isPaused and (wanted == '1' or wanted == '' and head.active == run)
if isUnfinished or holds then
  redis.call('ZADD', ORDER, '0', 'q' .. padded(tonumber(old[${field.ticket}])) .. '\\0' .. run)
  if not head.active then redis.call('HSET', HEAD, 'active', run) end
else
  release(head, run, old[${field.ticket}])
end
if holds and wasUnfinished then
  head.nonce = ''
  writeHead(head)
  redis.call('HDEL', DATA, 'tip')
end
if head.active == run and not isUnfinished and (wasUnfinished or not holds) then redis.call('HINCRBY', HEAD, 'epoch', 1) end
return {'ok', withoutInput(record(run))}
`;

/**
 * Compares a hint with its run. ARGV: run, the hint's epoch and permit, "1" if the permit has expired. Returns the state if the run
 * has a due time, whether another run holds the thread, and whether the hint's write may still happen.
 */
export const checkHint: string = `${threadPrelude}${permitHelpers}
local run, epoch, permit, hasExpired = unpack(ARGV)
local headEpoch, nonce, active = unpack(redis.call('HMGET', HEAD, 'epoch', 'nonce', 'active'))
local stored = redis.call('HGET', DATA, 'state:' .. run)
local runState = stored and decodeList(stored)
if hasExpired == '1' or not runState or not isTerminal(runState[${field.status}]) then revokePermit(permit) end
local mayPause = active == run and (nonce or '') ~= '' and tonumber(epoch) >= tonumber(headEpoch)
local isPending = mayPause or tonumber(permit) >= nextPermit()
return {runState and (runState[${field.dueMs}] or '') ~= '' and stored, active and active ~= run and '1' or '', isPending and '1' or ''}
`;

/**
 * Stores the result of `wokenState` by compare-and-set, and revokes the hint's permit so that the caller can remove the hint. ARGV: run,
 * expected ticket and revision, state, index token, permit, the call's ID, and optionally an owner and nonce to claim the run. Returns
 * the record and the claim, or nothing if the run has changed or another run holds the thread.
 */
export const wake: string = `${takeThreadPrelude}${permitHelpers}${withoutInputHelper}
local run, ticket, revision, state, token, permit, callId, owner, nonce = unpack(ARGV, 1, 9)
local head, runState = readHead(), stateOf(run)
if not runState or runState[${field.ticket}] ~= ticket or (head.active and head.active ~= run) then return false end
if runState[${field.revision}] == revision then
  local woken = decodeList(state)
  woken[${field.ticket}], woken[${field.forkCheckpoint}], woken[${field.token}] = ticket, runState[${field.forkCheckpoint}], token
  woken[${field.pause}], woken[${field.dueMs}], woken[${field.callId}] = '', '', callId
  redis.call('HSET', HEAD, 'active', run)
  redis.call('ZADD', ORDER, '0', 'q' .. padded(tonumber(ticket)) .. '\\0' .. run)
  revokePermit(permit)
  if nonce then takeThread(head, run, woken, owner, nonce, 0)
  else redis.call('HSET', DATA, 'state:' .. run, encodeList(woken)) end
elseif runState[${field.callId}] ~= callId or runState[${field.revision}] ~= int(revision + (nonce and 2 or 1)) then return false end
local found = record(run)
if nonce then return {found, claimReply(head)} end
return {withoutInput(found)}
`;
