"""An ordered log in a Redis stream. Each call is one script, and so atomic.

It is as durable as Redis is configured to be: it needs `appendonly yes`, `appendfsync always` and no eviction. A
failover to an asynchronous replica can lose acknowledged entries; nodes that had applied them then refuse to serve.
"""

from collections.abc import Sequence
from typing import Any, Final

import redis
import redis.asyncio

from impl.base.errors import OutcomeUnknown
from impl.components.logtier.errors import LogUnavailable
from impl.components.logtier.log.interface import AppendRequest, FetchedEntries, LogWatermarks

_PRELUDE: Final = """
local stream, state, stripes, lease = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local function get(name) return tonumber(redis.call('HGET', state, name) or 0) end
local function text(number) return string.format('%.0f', number) end
local function set(name, number) redis.call('HSET', state, name, text(number)) end
local function marks() return {get('last'), get('lwm'), get('trimmed'), get('term'), get('total') - get('freed')} end
local function fields(seq) return redis.call('XRANGE', stream, text(seq), text(seq))[1][2] end
"""
"""The Lua definitions with which every script begins.

The fields of a stream entry are its token, the size of all payloads up to and including its own, and its payload.
"""
_SCRIPTS: Final = {
    "append": """
        local before, trimmed, total, answers = get('last'), get('trimmed'), get('total'), {}
        local last, is_full = before, total - get('freed') >= tonumber(ARGV[1])
        for at = 2, #ARGV, 4 do
            local stripe, read_at, payload = ARGV[at + 1], tonumber(ARGV[at + 2]), ARGV[at + 3]
            local written = tonumber(redis.call('HGET', stripes, stripe) or 0)
            if is_full then
                answers[#answers + 1] = -1
            elseif read_at >= 0 and (written > read_at or read_at < trimmed or read_at > before) then
                answers[#answers + 1] = 0
            else
                last, total = last + 1, total + #payload
                redis.call('XADD', stream, text(last) .. '-0', 't', ARGV[at], 's', text(total), 'p', payload)
                if read_at >= 0 then redis.call('HSET', stripes, stripe, text(last)) end
                answers[#answers + 1] = last
            end
        end
        set('last', last) set('total', total)
        return answers""",
    "fetch": """
        local after, left, now, entries = tonumber(ARGV[1]), tonumber(ARGV[2]), marks(), {}
        if after < now[3] or after > now[1] then return {now, '0', entries} end
        local previous = after == now[3] and (redis.call('HGET', state, 'token') or '0') or fields(after)[2]
        while left > 0 and after + #entries < now[1] do
            local entry = fields(after + #entries + 1)
            entries[#entries + 1], left = {entry[2], entry[6]}, left - #entry[6]
        end
        return {now, previous, entries}""",
    "elect": """
        local holder = redis.call('GET', lease)
        if holder and holder ~= ARGV[1] then return 0 end
        if not holder then set('term', get('term') + 1) end
        redis.call('SET', lease, ARGV[1], 'PX', ARGV[2])
        return get('term')""",
    "release": """
        local seq = math.min(tonumber(ARGV[1]), get('last'))
        if seq > get('lwm') then set('lwm', seq) end
        return marks()""",
    "trim": """
        local seq = math.min(tonumber(ARGV[1]), get('lwm'))
        if seq > get('trimmed') then
            local entry = fields(seq)
            redis.call('HSET', state, 'trimmed', text(seq), 'token', entry[2], 'freed', entry[4])
            redis.call('XTRIM', stream, 'MINID', text(seq + 1))
        end
        return marks()""",
    "seed": """
        if get('last') > 0 then return 0 end
        redis.call('HSET', state, 'last', ARGV[1], 'lwm', ARGV[1], 'trimmed', ARGV[1], 'token', ARGV[2])
        set('term', math.max(get('term'), tonumber(ARGV[3])))
        redis.call('DEL', lease)
        return 1""",
}
_DURABLE: Final = {"appendonly": "yes", "appendfsync": "always", "maxmemory-policy": "noeviction"}


class RedisLog:
    """An `OrderedLog` in a Redis stream, under keys that begin with `{name}:`. It needs Redis 6.2 or later."""

    def __init__(self, url: str, password: str, name: str, timeout_s: float) -> None:
        self._client = redis.asyncio.Redis.from_url(
            url,
            password=password or None,
            socket_timeout=timeout_s,
            socket_connect_timeout=timeout_s,
            retry=None,  # an append whose answer was lost must not be sent again
        )
        self._keys = [f"{{{name}}}:{part}" for part in ("entries", "state", "stripes", "lease")]
        self._scripts = {call: self._client.register_script(_PRELUDE + text) for call, text in _SCRIPTS.items()}
        self._timeout_s = timeout_s
        self._is_checked = False

    async def append(self, proposals: Sequence[AppendRequest], bytes_max: int) -> list[int]:
        fields = [field for each in proposals for field in (each.token, each.stripe, each.read_at, each.payload)]
        return list(await self._call("append", bytes_max, *fields))

    async def fetch(self, after: int, bytes_max: int) -> FetchedEntries:
        marks, previous, entries = await self._call("fetch", after, bytes_max)
        return FetchedEntries(
            LogWatermarks(*marks), int(previous), [(int(token), payload) for token, payload in entries]
        )

    async def wait(self, after: int, timeout_s: float) -> None:
        block_ms = max(1, int(1000 * min(timeout_s, self._timeout_s / 2)))
        try:
            await self._client.xread({self._keys[0]: f"{after}-0"}, count=1, block=block_ms)
        except (redis.RedisError, OSError) as error:
            raise LogUnavailable(f"Redis does not answer: {error}") from None

    async def elect(self, candidate: str, lease_s: float) -> int:
        return int(await self._call("elect", candidate, max(1, int(1000 * lease_s))))

    async def release(self, seq: int) -> LogWatermarks:
        return LogWatermarks(*await self._call("release", seq))

    async def trim(self, seq: int) -> LogWatermarks:
        return LogWatermarks(*await self._call("trim", seq))

    async def missing_files(self) -> list[str]:
        return []  # Redis does not report it

    async def seed(self, seq: int, token: int, term: int) -> bool:
        return bool(await self._call("seed", seq, token, term))

    async def close(self) -> None:
        await self._client.aclose()

    async def _call(self, name: str, *arguments: Any) -> Any:
        if not self._is_checked:
            await self._check()
        try:
            return await self._scripts[name](self._keys, arguments)
        except (redis.RedisError, OSError) as error:
            self._is_checked = False  # it may come back with other settings
            raise OutcomeUnknown(f"Redis did not answer: {error}") from None

    async def _check(self) -> None:
        """Raise LogUnavailable if Redis cannot be reached, or reports settings that could lose acknowledged entries."""
        for name, needed in _DURABLE.items():
            try:
                found = (await self._client.config_get(name)).get(name, needed)
            except redis.ResponseError:
                break  # hosted services hide their settings
            except (redis.RedisError, OSError) as error:
                raise LogUnavailable(f"Redis cannot be reached: {error}") from None
            if found != needed:
                raise LogUnavailable(f"Redis has {name} {found!s}, and could lose entries; set it to {needed}")
        self._is_checked = True
