/**
 * Scripts that modify a thread. Each checks and writes atomically, and is idempotent so that it can be retried (P7 and
 * P21 in docs/internals/protocol.md).
 */
import { stateField as field } from "../codec/run-records.ts";
import { addBarriersHelper, hitsBarrierHelper } from "./admission-barriers.ts";
import { spanHelpers } from "./fast-path-thread-tip.ts";
import { headPrelude, recordHelpers, releaseHelper, threadPrelude } from "./helpers.ts";
import { claimMailHelper, consumeHelper } from "./messages.ts";

/** Defines `applyClaim`, which moves a run's state to "running" at the given head, as the other savers do (P1, P8). */
const claimPrelude = `${threadPrelude}${claimMailHelper}
local function applyClaim(runState, owner, seq, checkpoint)
  runState[${field.status}] = 'running'
  runState[${field.revision}] = int(tonumber(runState[${field.revision}]) + 1)
  runState[${field.owner}] = owner
  runState[${field.claimSeq}] = seq or '0'
  if runState[${field.base}] ~= '' then return end
  if runState[${field.forkCheckpoint}] ~= '' then runState[${field.base}] = runState[${field.forkCheckpoint}]
  elseif checkpoint then runState[${field.base}] = '=' .. checkpoint
  else runState[${field.base}] = '-' end
end
`;

/** Defines `takeThread`, which stores a new fence and the claimed state, and `claimReply`. */
export const takeThreadPrelude: string = `${claimPrelude}
local function takeThread(head, run, runState, owner, nonce, proposed)
  head.epoch, head.nonce = int(math.max((tonumber(head.epoch) or 0) + 1, proposed)), nonce
  redis.call('HSET', HEAD, 'epoch', head.epoch, 'nonce', nonce)
  if head.unlisted then writeHead(head) end
  applyClaim(runState, owner, head.seq, head.checkpoint)
  redis.call('HSET', DATA, 'state:' .. run, encodeList(runState), 'tip', tipOf(head.epoch, nonce, run, head.seq, head.commit))
  redis.call('HINCRBY', DATA, 'lease:' .. run, 1)
end
local function claimReply(head, omitsMail)
  return {head.epoch, head.commit, head.seq, head.checkpoint, head.run, not omitsMail and claimMail()}
end
`;

/**
 * Creates a run record. ARGV: the barrier count known before the index entry was written, run, "reject" or "enqueue",
 * spec, state, admission time, index token, and optionally an owner and nonce to claim the run. Returns a status
 * ("recreated" if a deleted thread was recreated), the existing or new record, and the epoch, head and mail if the claim
 * succeeded.
 */
export const admit: string = `
local knownBarriers, run, whenBusy, spec, state, at, token, owner, nonce = unpack(ARGV, 1, 9)
${claimPrelude}${hitsBarrierHelper}
local epoch, commit, seq, checkpoint, headRun, holder, active, tickets, touched, oldTouched, bars = unpack(redis.call('HMGET', HEAD,
  'epoch', 'commit', 'seq', 'checkpoint', 'run', 'nonce', 'active', 'tickets', 'touched', 'was', 'bars'))
if active then
  local head = readHead()
  commit, seq, checkpoint, headRun = head.commit, head.seq, head.checkpoint, head.run
end
if tickets and redis.call('HEXISTS', DATA, 'state:' .. run) == 1 then
  return {'exists', record(run), active == run and holder == nonce and {epoch, commit, seq, checkpoint, headRun, claimMail()}}
end
if bars and hitsBarrier(run, tonumber(bars) - tonumber(knownBarriers)) then return {'barred', bars} end
if active and whenBusy == 'reject' then return {'busy', active} end
local ticket = int((tonumber(tickets) or 0) + 1)
local claims = nonce ~= nil and not active
local headFields = {'tickets', ticket, 'touched', maxOf(maxOf(touched, oldTouched), at), 'active', active or run}
state = decodeList(state)
state[${field.ticket}] = ticket
state[${field.token}] = token
if claims then
  epoch = int((tonumber(epoch) or 0) + 1)
  headFields[7], headFields[8], headFields[9], headFields[10] = 'epoch', epoch, 'nonce', nonce
  applyClaim(state, owner, seq, checkpoint)
end
local data = {'spec:' .. run, spec, 'state:' .. run, encodeList(state), 'lease:' .. run, claims and '1' or '0'}
if claims then data[7], data[8] = 'tip', tipOf(epoch, nonce, run, seq, commit) end
redis.call('HSET', DATA, unpack(data))
redis.call('HSET', HEAD, unpack(headFields))
redis.call('ZADD', ORDER, '0', 'q' .. padded(ticket) .. '\\0' .. run, '0', 'r' .. run)
local verdict = tickets and not touched and 'recreated' or 'created'
return {verdict, {ticket, active and '0' or '1', seq or '0'}, claims and {epoch, commit, seq, checkpoint, headRun, claimMail()}}
`;

/**
 * Returns the run-mark pairs that have no record, for index eviction. ARGV: "bar" to add barriers against in-flight
 * admissions or "", then run-mark pairs.
 */
export const findAbsentRuns: string = `${threadPrelude}${addBarriersHelper}
local found = {}
for i = 2, #ARGV, 2 do
  if redis.call('HEXISTS', DATA, 'state:' .. ARGV[i]) == 0 then
    table.insert(found, ARGV[i])
    table.insert(found, ARGV[i + 1])
    if ARGV[1] == 'bar' then addBarriers({ARGV[i]}) end
  end
end
return found
`;

/**
 * Updates a run's state by compare-and-set. ARGV: run, revision, state, and "inline" if that state waits in a line or
 * "relisted" if the caller has listed the run as live for it. The lease counter is a separate field that only its holder
 * increments.
 */
export const update: string = `${threadPrelude}${releaseHelper}
local run = ARGV[1]
local runState = stateOf(run)
if not runState then return {'none'} end
if isTerminal(runState[${field.status}]) or int(tonumber(runState[${field.revision}]) + 1) ~= ARGV[2] then return {'conflict', record(run)} end
local new = decodeList(ARGV[3])
if ARGV[4] == 'inline' then redis.call('HSET', DATA, 'inline:' .. run, '1')
elseif redis.call('HEXISTS', DATA, 'inline:' .. run) == 1 then
  if not ARGV[4] and not isTerminal(new[${field.status}]) then return {'unlisted'} end
  redis.call('HDEL', DATA, 'inline:' .. run)
end
new[${field.ticket}] = runState[${field.ticket}]
new[${field.forkCheckpoint}] = runState[${field.forkCheckpoint}]
new[${field.token}] = runState[${field.token}]
redis.call('HSET', DATA, 'state:' .. run, encodeList(new))
if isTerminal(new[${field.status}]) then
  local head = readHead()
  release(head, run, runState[${field.ticket}])
  if head.active == run then redis.call('HINCRBY', HEAD, 'epoch', 1) end
end
return {'ok', record(run)}
`;

/** Claims the thread for its active run. ARGV: run, attempt, nonce, proposed epoch, owner, and "omit" to leave out the mail. */
export const claim: string = `${takeThreadPrelude}
local run, attempt, nonce, proposed, owner, mail = unpack(ARGV)
local head = readHead()
local runState = stateOf(run)
if not runState or head.active ~= run then return {'inactive'} end
if isTerminal(runState[${field.status}]) then return {'ended', runState[${field.status}]} end
if runState[${field.attempt}] ~= attempt then return {'attempt', runState[${field.attempt}]} end
if head.nonce ~= nonce then takeThread(head, run, runState, owner, nonce, tonumber(proposed)) end
return {'ok', record(run), claimReply(head, mail == 'omit')}
`;

/** Renews a lease and returns the run's cancellation flag. ARGV: epoch, nonce, run. */
export const renew: string = `${threadPrelude}
local head = redis.call('HMGET', HEAD, 'epoch', 'nonce', 'active')
if head[1] ~= ARGV[1] or head[2] ~= ARGV[2] or head[2] == '' or head[3] ~= ARGV[3] then return false end
redis.call('HINCRBY', DATA, 'lease:' .. ARGV[3], 1)
return stateOf(ARGV[3])[${field.cancelRequested}]
`;

/**
 * Stores task writes. ARGV: epoch, nonce, "1" to skip the fence check, the commit that they follow, the number and names of
 * the writes that they follow, then name-value pairs.
 */
export const putWrites: string = `${threadPrelude}
local head = redis.call('HMGET', HEAD, 'epoch', 'nonce', 'tickets', 'seq')
local holds = head[1] == ARGV[1] and head[2] == ARGV[2] and head[2] ~= ''
if holds and (tonumber(head[4]) or 0) < tonumber(ARGV[4]) then
  local _, tipSeq = readTip(redis.call('HGET', DATA, 'tip'))
  holds = tonumber(tipSeq or '0') >= tonumber(ARGV[4])
end
local firstPair = 6 + tonumber(ARGV[5])
for i = 6, firstPair - 1 do holds = holds and redis.call('HEXISTS', DATA, 'w:' .. ARGV[i]) == 1 end
if not head[3] or not (holds or ARGV[3] == '1') then return 'fenced' end
for i = firstPair, #ARGV, 2 do putWrite(ARGV[i], ARGV[i + 1]) end
return 'ok'
`;

const fenceCheck = `
if head.epoch ~= epoch or head.nonce ~= nonce or nonce == '' then return 'fenced' end
if (head.commit or '') ~= expected or (tonumber(head.seq) or 0) + 1 ~= tonumber(seq) then return 'conflict' end
`;

const overwriteExisting = `${spanHelpers}
if head.unlisted then writeHead(head) end
head.unlisted = nil
local old = meta ~= '' and redis.call('HGET', DATA, 'm:' .. seq)
if old then
  old = headerOf(old)
  removeFromSpan(old[1], tonumber(seq))
  redis.call('HDEL', DATA, 'n:' .. old[1] .. '\\0' .. old[2])
end
`;

/**
 * Adds a pause to `runState`, as `toStoredPause` does. `pause` lists the state's two fields, the count of messages that the
 * attempt has seen ("" if it awaits none) and "1" to hold the thread. A run that is due earlier than its hint says is not paused.
 */
const applyPause = `
  local stored, dueMs, seen = unpack(pause)
  local hasMissed = seen ~= '' and (tonumber(redis.call('HGET', DATA, 'sent')) or 0) > tonumber(seen)
  if dueMs ~= '0' and (hasMissed or runState[${field.cancelRequested}] == '1') then return 'due' end
  runState[${field.woken}] = runState[${field.woken}] or ''
  runState[${field.pause}], runState[${field.dueMs}] = stored, dueMs
`;

/**
 * Builds the general commit script, for commits that the fast path does not handle. ARGV: epoch, nonce, expected head,
 * commit ID, seq; then lookup field, meta, values, ns, checkpoint, run and time (all "" without a checkpoint). A commit
 * that does more adds run, status, outcome and pause (each "" if it has none), the number of consumed messages, their
 * key-reply pairs, and the task writes' name-value pairs.
 *
 * Defining a Lua function costs time on every call, so some are defined only in the branch that uses them.
 */
function buildCommitScript(isFenced: boolean): string {
  return `${headPrelude}
local epoch, nonce, expected, id, seq, name, meta, values, ns, checkpoint, checkpointRun, at, run = unpack(ARGV, 1, 13)
local isRoot, ends = meta ~= '' and ns == '', run and run ~= ''
local head = readHead(${isFenced} and isRoot)
if not head.tickets then return 'fenced' end
-- A final commit releases the claim, so a retry is recognized by its random commit ID instead of its nonce.
if head.commit == id and head.seq == seq and (head.epoch or '0') == epoch then return 'ok' end
${isFenced ? fenceCheck : ""}
if ends and head.active ~= run then return 'inactive' end
local runState, pause = ends and decodeList(head.state), ends and ARGV[16] ~= '' and decodeList(ARGV[16])
if pause then ${applyPause} end
${isFenced ? "" : overwriteExisting}
local data = {false, false, 'm:' .. seq, meta, name, seq, 'v:' .. seq, values}
if ends then
  runState[${field.status}] = ARGV[14]
  runState[${field.revision}] = int(runState[${field.revision}] + 1)
  runState[${field.outcome}] = ARGV[15]
  data[1], data[2] = 'state:' .. run, encodeList(runState)
else
  data[1], data[2] = 'tip', ${isFenced ? "" : "(head.nonce or '') == '' and '' or "}tipOf(head.epoch, head.nonce, isRoot and checkpointRun or head.active, seq, id)
end
redis.call('HSET', DATA, unpack(data, 1, meta == '' and 2 or values == '' and 6 or 8))
if head.unlisted and not (isRoot and checkpointRun == head.run) then
  redis.call('ZADD', ORDER, '0', spanName('', head.run, head.unlisted, tonumber(head.seq)))
  head.unlisted = nil
end
head.commit, head.seq, head.touched = id, seq, maxOf(head.touched, at)
if isRoot then head.checkpoint, head.run, head.unlisted = checkpoint, checkpointRun, head.unlisted or tonumber(seq)
elseif meta ~= '' then redis.call('ZADD', ORDER, '0', spanName(ns, checkpointRun, tonumber(seq), 0)) end
if ARGV[18] then
  ${recordHelpers}${consumeHelper}
  local firstWrite = 18 + 2 * ARGV[17]
  for i = 18, firstWrite - 1, 2 do consume(ARGV[i], ARGV[i + 1]) end
  for i = firstWrite, #ARGV, 2 do putWrite(ARGV[i], ARGV[i + 1]) end
end
if not ends then
  writeHead(head)
  return 'ok'
end
if pause and pause[4] == '1' then
  head.nonce = ''
  writeHead(head)
  redis.call('HDEL', DATA, 'tip')
else
  ${releaseHelper}
  release(head, run, runState[${field.ticket}])
end
return {'ended', runState[${field.token}] or ''}
`;
}

export const commit: string = buildCommitScript(true);

/** Implements `unsafeWithoutFence`: skips the fence and head checks and overwrites any commit with the same number. */
export const commitUnfenced: string = buildCommitScript(false);

/**
 * Deletes a thread, leaving a tombstone with an incremented epoch, the ticket counter and the last-used time (P2). The
 * first write is a deletion, so it works when Redis is out of memory. ARGV: expiry cutoff or "", and a run to delete
 * too if it is the only unfinished one.
 */
export const removeThread: string = `${threadPrelude}${addBarriersHelper}
local head = readHead()
if not head.tickets then return {'none'} end
if head.active and (head.active ~= ARGV[2] or membersWithPrefix('q', nil, 2)[2]) then return {'busy', head.active} end
if ARGV[1] ~= '' and (not head.touched or tonumber(head.touched) >= tonumber(ARGV[1])) then return {'recent', head.touched} end
local runs = {}
for i, name in ipairs(membersWithPrefix('r')) do runs[i] = string.sub(name, 2) end
redis.call('HDEL', HEAD, 'nonce', 'commit', 'seq', 'checkpoint', 'run', 'touched', 'active')
redis.call('UNLINK', DATA, ORDER)
addBarriers(runs)
redis.call('HINCRBY', HEAD, 'epoch', 1)
if head.touched then redis.call('HSET', HEAD, 'was', head.touched) end
return {'deleted', runs}
`;

/** Advances the thread's last-used time. ARGV: time. */
export const touch: string = `${threadPrelude}
local at = redis.call('HGET', HEAD, 'touched')
if not at then return 0 end
if tonumber(at) < tonumber(ARGV[1]) then redis.call('HSET', HEAD, 'touched', ARGV[1]) end
return 1
`;
