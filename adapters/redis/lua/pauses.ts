/** Scripts that make a paused run due and wake it (P37). The pause itself is part of the commit script. */
import { stateField as field } from "../codec/run-records.ts";
import { permitHelpers } from "./due-hints.ts";
import { threadPrelude } from "./helpers.ts";
import { takeThreadPrelude } from "./thread-writes.ts";

/**
 * Stores the result of `dueState` by compare-and-set. ARGV: the proof of a hint or "", run, expected revision, "1" or "0" for the
 * cancellation, pause, scope, "1" to remove the outcome, the call's ID.
 */
export const makeDue: string = `${threadPrelude}${permitHelpers}
local proof, run, revision, cancel, pause, scope, reopens, callId = unpack(ARGV)
local runState = stateOf(run)
if runState and runState[${field.callId}] == callId then return {'ok'} end
if not runState or runState[${field.revision}] ~= revision or not isTerminal(runState[${field.status}]) then return {'conflict'} end
local refusal = requireHint(proof, run, runState, scope)
if refusal then return refusal end
runState[${field.status}], runState[${field.revision}], runState[${field.cancelRequested}] = 'interrupted', int(revision + 1), cancel
if reopens == '1' then runState[${field.outcome}] = false end
runState[${field.token}] = runState[${field.token}] or ''
runState[${field.woken}] = runState[${field.woken}] or ''
runState[${field.pause}], runState[${field.dueMs}], runState[${field.callId}] = pause, '0', callId
redis.call('HSET', DATA, 'state:' .. run, encodeList(runState))
return {'ok'}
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
export const wake: string = `${takeThreadPrelude}${permitHelpers}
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
found[1] = string.sub(found[1], 1, string.find(found[1], '\\n', 1, true) + 1)
return {found}
`;
