"""The operations that readers use: loading metadata, getting credentials or signatures, and planning scans.

All of them go through `visible`, so a caller to whom a data filter applies gets a filtered copy of the table.
"""

from functools import partial
from typing import Final
from urllib.parse import quote

import msgspec

from impl.api.http.exchange import Response, json_response
from impl.components.lakehouse.catalog.commits import MetadataFile, read_version, visible
from impl.components.lakehouse.catalog.entries import SEPARATOR, CatalogEntry, digest
from impl.components.lakehouse.catalog.files import Files, JobFiles
from impl.components.lakehouse.catalog.formats import jobs
from impl.components.lakehouse.catalog.formats.tables import Json
from impl.components.lakehouse.catalog.resources import GENERATED, Resource
from impl.components.lakehouse.iceberg.operations import delegation
from impl.components.lakehouse.iceberg.operations.call import NO_CONTENT, TABLE, VIEW, IcebergCall, operation

_REPORTS: Final = ("scan-report", "commit-report")


@operation("GET", TABLE, VIEW)
async def load(call: IcebergCall) -> Response:
    """Respond with the metadata of a table or view, or with 304 if the client's `If-None-Match` is current."""
    resource = await call.resource()
    files, location = await visible(resource)
    files.at(location).require("s3:GetObject", location)
    if (etag := _etag(call, location)) in (call.request.header(b"if-none-match") or ""):
        return Response(304, (("ETag", etag),))
    if call.query.get("snapshots") == "refs" and resource.kind == "table":
        job = partial(jobs.only_referenced_snapshots, location)
        version = MetadataFile(location, await call.catalog.run(job, JobFiles(files.at(location))))
    else:
        version = await read_version(call.catalog, files.at(location), location)
    return await loaded(call, resource, files, version)


@operation("GET", TABLE + "/credentials")
async def load_credentials(call: IcebergCall) -> Response:
    """Respond with new temporary S3 credentials for a table's files."""
    table = await call.resource()
    files, _ = await visible(table)
    return json_response(200, _stored(call, files, await delegation.vended(table, files)), (delegation.NO_STORE,))


@operation("POST", TABLE + "/sign")
async def sign_request(call: IcebergCall) -> Response:
    """Sign one S3 request for a file of a table. The table may be staged, that is, not yet committed."""
    table, asked = (await call.resource()).require("LoadTable"), call.body(delegation.Unsigned)
    generated = GENERATED.match(asked.location) if table.found is None else None
    if generated and await call.catalog.store.get(call.warehouse.staged_path(table.name, generated[0])):
        table = table.having(CatalogEntry("table", location=generated[0], is_managed=True)).require("CreateTable")
    files, _ = await visible(table, asked.location)
    return json_response(200, await delegation.signed(table, files, asked), (delegation.NO_STORE,))


@operation("POST", TABLE + "/plan")
async def plan_table_scan(call: IcebergCall) -> Response:
    """Plan a scan of a table, and return all files that the scan must read in a single response."""
    files, location = await visible(await call.resource())
    job = partial(jobs.plan_scan, location, call.body(Json), call.request.request_id)
    return json_response(200, msgspec.Raw(await call.catalog.run(job, JobFiles(files.at(location), files))))


@operation("DELETE", TABLE + "/plan/{plan-id}")
async def cancel_planning(call: IcebergCall) -> Response:
    """Acknowledge a client's release of a scan plan. Nothing is freed, because the server keeps no plans."""
    (await call.resource()).require("LoadTable")
    return NO_CONTENT


@operation("POST", TABLE + "/metrics")
async def report_metrics(call: IcebergCall) -> Response:
    """Count an engine's report of a scan or a commit."""
    (await call.resource()).require("LoadTable")
    kind = call.body(Json).get("report-type")
    call.catalog.metrics.reports[kind if kind in _REPORTS else "other"] += 1
    return NO_CONTENT


async def loaded(call: IcebergCall, resource: Resource, files: Files, version: MetadataFile) -> Response:
    """Build the response to a request that loads or creates a table or view, from the metadata file `version`.

    For a table, the response also has temporary credentials or the settings for remote signing, if the header
    `X-Iceberg-Access-Delegation` asks for them.
    """
    wanted, access = _delegation(call) if resource.kind == "table" else "", dict[str, object](config={})
    if "vended-credentials" in wanted:
        config = await delegation.vended(resource, files)
        access = {"config": config and call.s3_settings | config, **_stored(call, files, config)}  # DuckDB needs both
    elif "remote-signing" in wanted:
        namespace, table = (quote(SEPARATOR.join(part), safe="") for part in (resource.name[:-1], resource.name[-1:]))
        url = f"v1/{files.bucket.name}{TABLE.format(namespace=namespace, table=table)}/sign"
        access = {"config": delegation.REMOTE_SIGNING | {"s3.signer.endpoint": url}}
    return json_response(200, version.fields | access, (("ETag", _etag(call, version.location)), delegation.NO_STORE))


def _stored(call: IcebergCall, files: Files, config: dict[str, str]) -> Json:
    return {"storage-credentials": [{"prefix": files.directory, "config": call.s3_settings | config}] if config else []}


def _delegation(call: IcebergCall) -> str:
    return call.request.header(b"x-iceberg-access-delegation") or ""


def _etag(call: IcebergCall, location: str) -> str:
    """Return the ETag of a response with the metadata at `location`. It changes before vended credentials expire."""
    period = call.catalog.clock.now_ms() // (delegation.LIFETIME_S * 1000 // 2) if _delegation(call) else 0
    return f'"{digest(location, call.query.get("snapshots", "all"), _delegation(call), period)}"'
