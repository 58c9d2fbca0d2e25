/**
 * Lua functions shared by the scripts. A server that is out of memory or read-only rejects a script only at its first
 * write, so no script is partly applied (https://redis.io/docs/latest/develop/programmability/eval-intro/). Scripts
 * that free memory start with a deletion, which Redis accepts even when it is full.
 */
import { spanHelpers, tipHelpers } from "./fast-path-thread-tip.ts";

/** Numbers are stored as strings. Zero-padding makes their lexicographic order match their numeric order. */
export const numberHelpers = `
local function int(n) return string.format('%.0f', n) end
local function padded(n) return string.format('%016.0f', n) end
local function maxOf(a, b)
  if not a or a == '' then return b end
  if not b or b == '' then return a end
  return tonumber(a) >= tonumber(b) and a or b
end
`;

/**
 * Reads and writes JSON lists with `false` standing in for `null`, so that cjson never sees a null: Upstash's Lua reportedly has
 * no `cjson.null` and drops such items. An even number of unescaped quotes before `,null` means that it is outside any string.
 * The first item must not be null.
 */
export const jsonLists = `
local function decodeList(json)
  local quotes, from = 0, 1
  local withoutNulls = string.gsub(json, '(),null', function(at)
    local unescaped = string.gsub(string.sub(json, from, at), '\\\\.', '')
    local _, count = string.gsub(unescaped, '"', '')
    quotes, from = quotes + count, at
    return quotes % 2 == 0 and ',false' or ',null'
  end)
  return cjson.decode(withoutNulls)
end
local function encodeList(list)
  local items = {}
  for i = 1, #list do items[i] = list[i] and cjson.encode(list[i]) or 'null' end
  return '[' .. table.concat(items, ',') .. ']'
end
`;

/** The prelude for scripts that access a thread's head. KEYS: head, data, order. */
export const headPrelude: string = `${numberHelpers}${jsonLists}
local HEAD, DATA, ORDER = KEYS[1], KEYS[2], KEYS[3]
${tipHelpers}`;

/**
 * Functions for run records and task writes. Requires `headPrelude`. See `stateField` for the positions in a state
 * list.
 */
export const recordHelpers = `
local function isTerminal(status) return status ~= 'queued' and status ~= 'running' end
local function stateOf(run)
  local raw = redis.call('HGET', DATA, 'state:' .. run)
  return raw and decodeList(raw)
end
local function record(run)
  local stored = redis.call('HMGET', DATA, 'spec:' .. run, 'state:' .. run, 'lease:' .. run, 'tip')
  if not stored[2] then return false end
  local head = redis.call('HMGET', HEAD, 'active', 'seq')
  local _, tipSeq = readTip(stored[4])
  return {stored[1], stored[2], stored[3] or '0', head[1] == run and '1' or '0', maxOf(head[2], tipSeq) or '0'}
end
local function membersWithPrefix(prefix, from, count)
  local lo = from and '(' .. from or '[' .. prefix
  local hi = '(' .. string.sub(prefix, 1, -2) .. string.char(string.byte(prefix, -1) + 1)
  if count then return redis.call('ZRANGEBYLEX', ORDER, lo, hi, 'LIMIT', 0, count) end
  return redis.call('ZRANGEBYLEX', ORDER, lo, hi)
end
local function putWrite(name, value)
  redis.call('HSET', DATA, 'w:' .. name, value)
  redis.call('ZADD', ORDER, '0', 'w' .. name)
end
local function dropWrites(name)
  for _, write in ipairs(membersWithPrefix('w' .. name .. '\\0')) do
    redis.call('HDEL', DATA, 'w:' .. string.sub(write, 2))
    redis.call('ZREM', ORDER, write)
  end
end
`;

/**
 * Defines `release`, which removes an ended run from the queue (members are "q", a 16-digit ticket, NUL and the run
 * ID). If the run was active, it also clears the claim, saves the head and activates the next run. Requires
 * `headPrelude`.
 */
export const releaseHelper = `
local function release(head, run, ticket)
  redis.call('ZREM', ORDER, 'q' .. padded(ticket) .. '\\0' .. run)
  if head.active ~= run then return end
  head.nonce = ''
  writeHead(head)
  redis.call('HDEL', DATA, 'tip', 'at')
  local waiting = ticket ~= head.tickets and redis.call('ZRANGEBYLEX', ORDER, '[q', '(r', 'LIMIT', '0', '1')[1]
  if waiting then redis.call('HSET', HEAD, 'active', string.sub(waiting, 19))
  else redis.call('HDEL', HEAD, 'active') end
end
`;

export const threadPrelude: string = `${headPrelude}${recordHelpers}`;

/** Splits HMGET into chunks, because `unpack` is limited by the size of Lua's stack. */
const getManyHelper = `
local function getMany(key, fields)
  local found = {}
  for from = 1, #fields, 1000 do
    local part = redis.call('HMGET', key, unpack(fields, from, math.min(from + 999, #fields)))
    for i = 1, math.min(1000, #fields - from + 1) do found[from + i - 1] = part[i] end
  end
  return found
end
`;

export const readPrelude: string = `${threadPrelude}${spanHelpers}${getManyHelper}
local function checkpointKey(header) return header[1] .. '\\0' .. header[2] end
-- Finds the latest commit that wrote this checkpoint. The engine's checkpoint IDs end in '.<step>', and fast-path
-- commits whose number is step + 1 omit the lookup field.
local function seqOf(name)
  local named, step = redis.call('HGET', DATA, 'n:' .. name), string.match(name, '^%z.*%.(%d+)$')
  local derived = step and int(step + 1)
  local meta = derived and redis.call('HGET', DATA, 'm:' .. derived)
  if meta and checkpointKey(headerOf(meta)) == name and isVisible(meta, derived, redis.call('HGET', HEAD, 'seq')) then return maxOf(named, derived) end
  return named
end
-- Extracts the values that encodeMetaWithValues() inlined in a commit's meta.
local function inlinedValues(meta)
  local from = meta and string.find(meta, '\\n', 1, true) + 2
  return from and string.byte(meta, from - 1) == 0 and string.sub(meta, from, string.find(meta, '\\0', from, true) - 1)
end
-- Returns seq-values pairs for the commits that have values.
local function valuesOf(seqs)
  local fields, changed = {}, {}
  for i, seq in ipairs(seqs) do fields[i] = 'v:' .. seq end
  local values, missing, metas = getMany(DATA, fields), {}, {}
  for i, seq in ipairs(seqs) do
    if not values[i] then missing[#missing + 1], metas[#metas + 1] = i, 'm:' .. seq end
  end
  for i, meta in ipairs(getMany(DATA, metas)) do values[missing[i]] = inlinedValues(meta) end
  for i, seq in ipairs(seqs) do
    if values[i] then changed[#changed + 1], changed[#changed + 2] = seq, values[i] end
  end
  return changed
end
local added = {}
local function addWrites(into, name)
  if added[name] then return end
  added[name] = true
  local names = membersWithPrefix('w' .. name .. '\\0')
  local fields = {}
  for i, write in ipairs(names) do fields[i] = 'w:' .. string.sub(write, 2) end
  local values = getMany(DATA, fields)
  for i, write in ipairs(names) do
    into[#into + 1] = string.sub(write, 2)
    into[#into + 1] = values[i]
  end
end
-- Returns three lists of pairs: seq and meta, seq and values, and task write name and value.
local function page(seqs)
  local rows, sources, requested, writes = {}, {}, {}, {}
  for _, seq in ipairs(seqs) do
    local meta = redis.call('HGET', DATA, 'm:' .. seq)
    if meta then
      rows[#rows + 1] = seq
      rows[#rows + 1] = meta
      local header = headerOf(meta)
      for _, run in ipairs(header[8]) do
        local first, last = run, run
        if type(run) == 'table' then first, last = run[1], run[2] end
        for source = first, last do
          local at = int(source)
          if not requested[at] then
            requested[at] = true
            sources[#sources + 1] = at
          end
        end
      end
      addWrites(writes, checkpointKey(header))
    end
  end
  return {rows, valuesOf(sources), writes}
end
`;
