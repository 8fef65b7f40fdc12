"""Jobs for obstore, the Python binding of Rust's object_store."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path
from typing import Any

import obstore
from job import KEY_ID, MIB, SECRET, files, md5, pieces, respond
from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError
from obstore.store import S3Store


def client(url: str, bucket: str, **config: str) -> S3Store:
    return S3Store(
        bucket,
        endpoint=url,
        access_key_id=KEY_ID,
        secret_access_key=SECRET,
        region="us-east-1",
        virtual_hosted_style_request=False,
        client_options={"allow_http": True},
        **config,
    )


def tree_up(url: str, bucket: str, root: str) -> int:
    """Upload every file below `root`, eight at a time, and return the number of files."""
    there = client(url, bucket)
    with ThreadPoolExecutor(8) as threads:
        sent = list(threads.map(lambda file: obstore.put(there, file[0], file[1]), files(root)))
    return len(sent)


def tree_down(url: str, bucket: str, root: str) -> int:
    """Download every object of the bucket into `root`, eight at a time, and return the number of objects."""
    there = client(url, bucket)
    keys = [item["path"] for page in obstore.list(there, chunk_size=100) for item in page]

    def get(key: str) -> None:
        path = Path(root) / key
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(obstore.get(there, key).bytes())

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(get, keys))
    return len(keys)


def large_up(url: str, bucket: str, key: str, path: str) -> None:
    """Stream a file into a multipart upload, with a SHA-256 checksum for each part."""
    there = client(url, bucket, checksum_algorithm="SHA256")
    obstore.put(there, key, pieces(path), chunk_size=8 * MIB, max_concurrency=4)


def large_down(url: str, bucket: str, key: str, path: str) -> None:
    """Download an object as a stream."""
    with open(path, "wb") as here:
        for piece in obstore.get(client(url, bucket), key).stream(min_chunk_size=MIB):
            here.write(piece)


def reads(url: str, bucket: str, key: str, spans: list[tuple[int, int]]) -> list[str]:
    """Read each (start, length) byte range of an object, and return the MD5 of each range.

    The first half of the ranges is requested one by one, and the second half in a single call.
    """
    there, half = client(url, bucket), len(spans) // 2
    alone = [obstore.get_range(there, key, start=start, length=length) for start, length in spans[:half]]
    starts, lengths = zip(*spans[half:], strict=True)
    together = obstore.get_ranges(there, key, starts=starts, lengths=lengths)
    return [md5(bytes(piece)) for piece in (*alone, *together)]


def objects(url: str, bucket: str, keys: list[str]) -> dict[str, Any]:
    """Put, copy, rename, list, presign and delete objects, and return what the client observed."""
    there = client(url, bucket)
    attributes = {"Content-Type": "text/x-ours", "Content-Disposition": "inline", "made-by": "us"}
    for key in keys:
        obstore.put(there, key, key.encode(), attributes=attributes)
    got = obstore.get(there, keys[0])
    obstore.copy(there, keys[0], "copied")
    obstore.rename(there, "copied", "renamed")
    page = obstore.list_with_delimiter(there, "folder")
    seen = {
        "pages": [len(page) for page in obstore.list(there, "folder", chunk_size=2)],
        "after": sorted(item["path"] for page in obstore.list(there, offset="folder/z") for item in page),
        "prefixes": sorted(page["common_prefixes"]),
        "objects": sorted(item["path"] for item in page["objects"]),
        "attributes": {str(name): value for name, value in got.attributes.items()},
        "renamed": bytes(obstore.get(there, "renamed").bytes()).decode(),
        "lent": obstore.sign(there, "GET", "renamed", expires_in=timedelta(minutes=1)),
        "size": obstore.head(there, "renamed")["size"],
    }
    obstore.delete(there, keys)
    seen["left"] = [item["path"] for page in obstore.list(there) for item in page]
    return seen


def race(urls: list[str], bucket: str, keys: list[str], racers: int) -> dict[str, list[int]]:
    """Race writers, spread over the nodes at `urls`, to create each key only if it is absent.

    Returns:
        A mapping from each key to the indexes of the writers that succeeded.
    """
    clients = [client(url, bucket) for url in urls]

    def make(key: str, number: int, barrier: threading.Barrier) -> bool:
        barrier.wait()
        try:
            obstore.put(clients[number % len(clients)], key, b"%d" % number, mode="create")
        except AlreadyExistsError:
            return False
        return True

    with ThreadPoolExecutor(racers) as threads:
        found = {}
        for key in keys:
            barrier = threading.Barrier(racers)
            made = [threads.submit(make, key, number, barrier) for number in range(racers)]
            found[key] = [number for number, future in enumerate(made) if future.result()]
    return found


def append(urls: list[str], bucket: str, key: str, writers: int, each: int) -> dict[str, list[str]]:
    """Let concurrent writers append tokens to a JSON list in one object, by compare-and-set on its ETag.

    `each` is the number of acknowledged appends after which a writer stops.

    Returns:
        The tokens by outcome: `acknowledged`, `refused` (the list had changed) and `unknown`.
    """
    clients = [client(url, bucket) for url in urls]
    obstore.put(clients[0], key, b"[]")
    outcomes: dict[str, list[str]] = {"acknowledged": [], "refused": [], "unknown": []}

    def write(number: int) -> None:
        there, tries, done = clients[number % len(clients)], 0, 0
        while done < each:
            got = obstore.get(there, key)
            token = f"{number}.{tries}"
            tries += 1
            body = json.dumps([*json.loads(bytes(got.bytes())), token]).encode()
            try:
                obstore.put(there, key, body, mode={"e_tag": got.meta["e_tag"]})
            except PreconditionError:
                outcomes["refused"].append(token)
            except BaseError:
                outcomes["unknown"].append(token)
            else:
                outcomes["acknowledged"].append(token)
                done += 1

    with ThreadPoolExecutor(writers) as threads:
        list(threads.map(write, range(writers)))
    return outcomes


if __name__ == "__main__":
    respond(globals())
