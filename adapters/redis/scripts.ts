/**
 * The steps that write a thread, each one script: it compares and writes in one go, so that nothing can come between.
 * Each may be carried out twice: the second time it finds what it did the first time (P7, P21).
 */
import { barred, barring } from "./bars.ts";
import { reading, thread } from "./lua.ts";

/** What a claim makes of a run's state `s`, on a head with that number and checkpoint: as `claimedState` (P1, P8). */
const claiming = `${thread}
local function claimed(s, owner, seq, checkpoint)
  s[1], s[2], s[5], s[7] = 'running', int(tonumber(s[2]) + 1), owner, seq or '0'
  if s[8] ~= '' then return end
  if s[13] ~= '' then s[8] = s[13]
  elseif checkpoint then s[8] = '=' .. checkpoint
  else s[8] = '-' end
end
`;

/**
 * ARGV: the thread's count of bars as it was known before the entry was written, run, "reject" or "enqueue", spec, state,
 * time of admission, token of the index; owner and nonce where it is for a claimer. Answers the verdict (`anew` where the
 * thread had been deleted before), what it found or made, and the head with the epoch before it where the claimer holds the
 * thread.
 */
export const admit: string = `${claiming}${barred}
local known, run, busy, spec, state, at, token, owner, nonce = unpack(ARGV)
local epoch, commit, seq, checkpoint, headRun, holder, active, tickets, touched, was, bars = unpack(redis.call('HMGET', H,
  'epoch', 'commit', 'seq', 'checkpoint', 'run', 'nonce', 'active', 'tickets', 'touched', 'was', 'bars'))
if tickets and redis.call('HEXISTS', D, 'state:' .. run) == 1 then
  return {'there', record(run), active == run and holder == nonce and {epoch, commit, seq, checkpoint, headRun}}
end
if bars and isBarred(run, tonumber(bars) - tonumber(known)) then return {'barred', bars} end
if active and busy == 'reject' then return {'busy', active} end
local ticket = int((tonumber(tickets) or 0) + 1)
local takes = nonce ~= nil and not active
local head = {'tickets', ticket, 'touched', larger(larger(touched, was), at), 'active', active or run}
state = cjson.decode(state)
state[12], state[14] = ticket, token
if takes then
  epoch = int((tonumber(epoch) or 0) + 1)
  head[7], head[8], head[9], head[10] = 'epoch', epoch, 'nonce', nonce
  claimed(state, owner, seq, checkpoint)
end
redis.call('HSET', D, 'spec:' .. run, spec, 'state:' .. run, cjson.encode(state), 'lease:' .. run, takes and '1' or '0')
redis.call('HSET', H, unpack(head))
redis.call('ZADD', Z, '0', 'q' .. padded(ticket) .. '\\0' .. run, '0', 'r' .. run)
local verdict = tickets and not touched and 'anew' or 'made'
return {verdict, {ticket, active and '0' or '1', seq or '0'}, takes and {epoch, commit, seq, checkpoint, headRun}}
`;

/**
 * Answers run and mark of those that have no record (eviction.ts). ARGV: "bar" where admissions that are on their way are then
 * to be sent back to the index, else ""; run and mark of each.
 */
export const absent: string = `${thread}${barring}
local found = {}
for i = 2, #ARGV, 2 do
  if redis.call('HEXISTS', D, 'state:' .. ARGV[i]) == 0 then
    table.insert(found, ARGV[i])
    table.insert(found, ARGV[i + 1])
    if ARGV[1] == 'bar' then bar({ARGV[i]}) end
  end
end
return found
`;

/** ARGV: run, revision, state. The lease is a field of its own, which only its holder counts up. */
export const update: string = `${thread}
local run = ARGV[1]
local s = stateOf(run)
if not s then return {'none'} end
if ended(s[1]) or int(tonumber(s[2]) + 1) ~= ARGV[2] then return {'conflict', record(run)} end
local new = cjson.decode(ARGV[3])
new[12], new[13], new[14] = s[12], s[13], s[14]
redis.call('HSET', D, 'state:' .. run, cjson.encode(new))
if ended(new[1]) then release(run, s[12], true) end
return {'ok', record(run)}
`;

/** ARGV: run, attempt, nonce, proposed epoch, owner. */
export const claim: string = `${claiming}
local run, attempt, nonce, proposed, owner = unpack(ARGV)
local h = redis.call('HMGET', H, 'epoch', 'nonce', 'seq', 'checkpoint', 'active')
local s = stateOf(run)
if not s or h[5] ~= run then return {'inactive'} end
if ended(s[1]) then return {'ended', s[1]} end
if s[3] ~= attempt then return {'attempt', s[3]} end
if h[2] ~= nonce then
  local epoch = math.max((tonumber(h[1]) or 0) + 1, tonumber(proposed))
  redis.call('HSET', H, 'epoch', int(epoch), 'nonce', nonce)
  claimed(s, owner, h[3], h[4])
  redis.call('HSET', D, 'state:' .. run, cjson.encode(s))
  redis.call('HINCRBY', D, 'lease:' .. run, 1)
end
return {'ok', record(run), redis.call('HMGET', H, 'epoch', 'commit', 'seq', 'checkpoint', 'run')}
`;

/** ARGV: epoch, nonce, run. */
export const renew: string = `${thread}
local h = redis.call('HMGET', H, 'epoch', 'nonce', 'active')
if h[1] ~= ARGV[1] or h[2] ~= ARGV[2] or h[2] == '' or h[3] ~= ARGV[3] then return false end
redis.call('HINCRBY', D, 'lease:' .. ARGV[3], 1)
return stateOf(ARGV[3])[9]
`;

/** ARGV: epoch, nonce, "1" to take it whatever the fence, then a name and a value for each write. */
export const putWrites: string = `${thread}
local h = redis.call('HMGET', H, 'epoch', 'nonce', 'tickets')
local holds = h[1] == ARGV[1] and h[2] == ARGV[2] and h[2] ~= ''
if not h[3] or not (holds or ARGV[3] == '1') then return 'fenced' end
for i = 4, #ARGV, 2 do putWrite(ARGV[i], ARGV[i + 1]) end
return 'ok'
`;

const fence = `
if h[1] ~= epoch or h[2] ~= nonce or nonce == '' then return 'fenced' end
if (h[3] or '') ~= expected or (tonumber(h[4]) or 0) + 1 ~= tonumber(seq) then return 'conflict' end
`;

const replacing = `${reading}
local old = meta ~= '' and redis.call('HGET', D, 'm:' .. seq)
if old then
  redis.call('ZREM', Z, orderOf(headOf(old), seq))
  redis.call('HDEL', D, 'n:' .. nameOf(headOf(old)))
end
`;

/**
 * ARGV: epoch, nonce, expected head, commit id, seq; field of its name, order, checkpoint and run where it is of the root
 * graph, meta, values, time (all empty where it has no checkpoint). Only where it has an end or writes: run, status and
 * outcome that it ends; then a name and a value for each write.
 *
 * Most of what this costs the server is Lua's: each function that is defined and each call of a command, at every step.
 * So the shared functions come only after a plain superstep has been answered.
 */
function committing(isFenced: boolean): string {
  return `
local H, D, Z = KEYS[1], KEYS[2], KEYS[3]
local epoch, nonce, expected, id, seq, name, order, checkpoint, rootRun, meta, values, at, run = unpack(ARGV, 1, 13)
local h = redis.call('HMGET', H, 'epoch', 'nonce', 'commit', 'seq', 'active', 'touched', 'tickets')
if not h[7] then return 'fenced' end
-- A finishing commit leaves no holder behind, so its repetition is known by the commit id alone: ids are random.
if h[3] == id and (h[1] or '0') == epoch then return 'ok' end
${isFenced ? fence : ""}
if run and run ~= '' and h[5] ~= run then return 'ends' end
${isFenced ? "" : replacing}
if meta == '' then
  redis.call('HSET', H, 'commit', id, 'seq', seq)
else
  if values == '' then redis.call('HSET', D, 'm:' .. seq, meta, name, seq)
  else redis.call('HSET', D, 'm:' .. seq, meta, name, seq, 'v:' .. seq, values) end
  redis.call('ZADD', Z, '0', order)
  if h[6] and tonumber(h[6]) >= tonumber(at) then at = h[6] end
  if rootRun == '' then redis.call('HSET', H, 'commit', id, 'seq', seq, 'touched', at)
  else redis.call('HSET', H, 'commit', id, 'seq', seq, 'touched', at, 'checkpoint', checkpoint, 'run', rootRun) end
end
if not run then return 'ok' end
${thread}
for i = 16, #ARGV, 2 do putWrite(ARGV[i], ARGV[i + 1]) end
if run == '' then return 'ok' end
local s = stateOf(run)
s[1], s[2], s[10] = ARGV[14], int(tonumber(s[2]) + 1), ARGV[15]
redis.call('HSET', D, 'state:' .. run, cjson.encode(s))
release(run, s[12], false)
return {'ended', s[14] or ''}
`;
}

export const commit: string = committing(true);

/** For the test hook: takes a commit whatever its fence and head, in the place of what is there. */
export const commitUnfenced: string = committing(false);

/**
 * Leaves the epoch, raised, the count of tickets, and when the thread was touched last behind (P2). Begins by a removal, so
 * that it is taken without memory too.
 * ARGV: "" or the time before which the thread must have been touched last; a run that goes with it, if it is the only live one.
 */
export const removeThread: string = `${thread}${barring}
local h = redis.call('HMGET', H, 'active', 'touched', 'tickets')
if not h[3] then return {'none'} end
if h[1] and (h[1] ~= ARGV[2] or namesUnder('q', nil, 2)[2]) then return {'busy', h[1], h[2]} end
if ARGV[1] ~= '' and (not h[2] or tonumber(h[2]) >= tonumber(ARGV[1])) then return {'young', h[2]} end
local runs = {}
for i, name in ipairs(namesUnder('r')) do runs[i] = string.sub(name, 2) end
redis.call('HDEL', H, 'nonce', 'commit', 'seq', 'checkpoint', 'run', 'touched', 'active')
redis.call('UNLINK', D, Z)
bar(runs)
redis.call('HINCRBY', H, 'epoch', 1)
if h[2] then redis.call('HSET', H, 'was', h[2]) end
return {'gone', runs}
`;

/** ARGV: time. */
export const touch: string = `${thread}
local at = redis.call('HGET', H, 'touched')
if not at then return 0 end
if tonumber(at) < tonumber(ARGV[1]) then redis.call('HSET', H, 'touched', ARGV[1]) end
return 1
`;
