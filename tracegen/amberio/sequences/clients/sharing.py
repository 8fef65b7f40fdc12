"""The client of a recipient of Delta Sharing. It follows all pages, and replaces each file by its rows."""

import json
from typing import Any, Final
from urllib.parse import urlencode, urlsplit

from tracegen.amberio.model.steps import Reply
from tracegen.amberio.sequences.clients.iceberg import Failed
from tracegen.amberio.sequences.clients.sender import StepSender
from tracegen.amberio.sequences.clients.table_files import rows
from tracegen.core.cluster import Response

_TABLE: Final = "/{share}/schemas/{schema}/tables/{name}"
_URLS: Final = {
    "ListShares": "",
    "GetShare": "/{share}",
    "ListSchemas": "/{share}/schemas",
    "ListTables": "/{share}/schemas/{schema}/tables",
    "ListAllTables": "/{share}/all-tables",
    "GetVersion": f"{_TABLE}/version",
    "GetMetadata": f"{_TABLE}/metadata",
    "Query": f"{_TABLE}/query",
    "GetChanges": f"{_TABLE}/changes",
}
_ARGUMENTS: Final = ("version", "startingVersion", "maxFiles", "maxResults", "limitHint")


async def call(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Execute the Delta Sharing operation `name` as a recipient, and return the result of all its pages.

    Each data file is downloaded and replaced by its rows. An error has only its HTTP status.

    Raises:
        Unavailable: The node gave no definite response.
    """
    try:
        return Reply(
            [await _download(sender, parameters["url"])] if name == "GetFile" else await _ask(sender, name, parameters)
        )
    except Failed as error:
        return Reply(None, *error.args)


async def _ask(sender: StepSender, name: str, given: dict[str, Any]) -> object:
    url, lines = "/delta-sharing/v1/shares" + _URLS[name].format_map(given), list[Any]()
    headers = {"host": "localhost", "authorization": f"Bearer {given['token']}"}
    headers["delta-sharing-capabilities"] = f"responseformat={given.get('format', 'parquet')}"
    asked: dict[str, object] = {each: given[each] for each in _ARGUMENTS if each in given}
    if "below" in given:
        asked["predicateHints"] = [f"id < {given['below']}"]
    while asked.get("pageToken", True):
        if name == "Query":
            response = await sender.send_unsigned("POST", url, headers, json.dumps(asked).encode())
        else:
            response = await sender.send_unsigned("GET", f"{url}?{urlencode(asked)}", headers)
        lines += map(json.loads, _body(response).splitlines() or [b"{}"])
        asked["pageToken"] = lines[-1].get("endStreamAction", lines[-1]).get("nextPageToken")
    if not _URLS[name].startswith(_TABLE):
        return lines[0] if name == "GetShare" else [item for page in lines for item in page["items"]]
    found, files = dict[str, object](version=int(response.headers[b"delta-table-version"])), []
    for line in lines:
        match line:
            case {"metaData": {"schemaString": text} | {"deltaMetadata": {"schemaString": text}}}:
                found["columns"] = [each["name"] for each in json.loads(text)["fields"]]
            case {"add": {"url": file}} | {"file": {"url": file} | {"deltaSingleAction": {"add": {"path": file}}}}:
                files.append((await _download(sender, file), file))
            case {"remove": _} | {"file": _}:
                found["removed"] = line
    files.sort(key=lambda file: [each["id"] for each in file[0]])
    return found | {"files": [content for content, _ in files], "url": files and files[0][1]}


async def _download(sender: StepSender, url: str) -> list[Any]:
    return rows(_body(await sender.send_unsigned("GET", urlsplit(url)._replace(scheme="", netloc="").geturl(), {})))


def _body(response: Response) -> bytes:
    if response.status >= 300:
        raise Failed(str(response.status), repr(response.body))
    return response.body
