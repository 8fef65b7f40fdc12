"""The operations that maintain a table now, or set a schedule for that."""

from typing import Annotated

import msgspec
from msgspec.structs import replace

from impl.api.http.exchange import Response, json_response
from impl.api.iceberg.operations.call import NO_CONTENT, TABLE, Call, operation
from impl.services.catalog.compaction import (
    ACTION,
    maintain,
    summary_of,
)
from impl.services.catalog.entries import Plan, Schedule


class _Scheduled(Plan, frozen=True, kw_only=True):
    every_s: Annotated[int, msgspec.Meta(ge=1, le=2**31)]


@operation("POST", TABLE + "/maintenance")
async def run_maintenance(call: Call) -> Response:
    """Maintain a table now."""
    return json_response(200, await maintain((await call.resource()).require(ACTION), call.body(Plan)))


@operation("GET", TABLE + "/maintenance")
async def get_maintenance(call: Call) -> Response:
    """The size of a table, and its schedule."""
    table = await call.resource()
    totals, schedule = (await summary_of(table, await table.metadata_file())).totals, table.entry.schedule
    shown = schedule and {"plan": schedule.plan, "every-s": schedule.every_s, "due-ms": schedule.due_ms}
    return json_response(200, {**totals, "schedule": shown})


@operation("PUT", TABLE + "/maintenance")
async def put_schedule(call: Call) -> Response:
    """Have a table maintained regularly, with the rights of the key that signed this request."""
    table, asked = (await call.resource()).require(ACTION), call.body(_Scheduled)
    plan = Plan(**{field: getattr(asked, field) for field in Plan.__struct_fields__})
    schedule = Schedule(plan, asked.every_s, await call.catalog.reference_to(call.warehouse.identity))
    await call.edit(table, ACTION, lambda entry: replace(entry, schedule=schedule))
    return NO_CONTENT


@operation("DELETE", TABLE + "/maintenance")
async def delete_schedule(call: Call) -> Response:
    """End the regular maintenance of a table."""
    await call.edit(await call.resource(), ACTION, lambda entry: replace(entry, schedule=None))
    return NO_CONTENT
