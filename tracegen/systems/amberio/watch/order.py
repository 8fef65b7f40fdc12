"""Puts the events of each path into one causal order, from the nodes' own orders and the causes that events name."""

from collections.abc import Collection, Iterable, Sequence
from typing import Any

import xxhash

from tracegen.core.errors import HarnessError
from tracegen.systems.amberio.watch.events import Event, Files, OfAllPaths


def by_path(files: Files) -> dict[str, list[Any]]:
    """The events of each path, in one causal order: each node's own order is kept, and causes come before effects.

    The nodes are processed in rotation, each until it reaches an event whose cause has not been processed yet.
    """
    paths: dict[str, list[Any]] = {}
    if any(isinstance(line, OfAllPaths) for lines in files.values() for line in lines):
        named = sorted({line.path for lines in files.values() for line in lines if isinstance(line, Event)})
        paths = {path: [] for path in named}
    # an event in a node's file is done once it and all events before it have had their causes processed
    done = dict.fromkeys(files, 0)
    chains = _chains(files)
    while chains:
        progress = False
        for chain in chains:
            progress = _go_on(chain, files, done, paths) or progress
        if not progress:
            waiting = ", ".join(files[chain[0]][done[chain[0]]].id for chain in chains)
            raise HarnessError(f"the causes contradict the nodes' own order; nothing can be before any of {waiting}")
        chains = [chain for chain in chains if chain]
    return paths


def _chains(files: Files) -> list[list[str]]:
    """The names of each node's files, in the order of its incarnations."""
    chains: dict[str, list[str]] = {}
    for name in files:
        chains.setdefault(name.rpartition(".")[0], []).append(name)
    return list(chains.values())


def _go_on(chain: list[str], files: Files, done: dict[str, int], paths: dict[str, list[Any]]) -> bool:
    """Process a node's next events until one must wait for its cause. Its unfinished files stay in `chain`."""
    progress = False
    while chain:
        name = chain[0]
        lines = files[name]
        place = first = done[name]
        for line in lines[first:]:
            if isinstance(line, Event):
                if line.cause and not _are_out(line.cause, name, place, done):
                    break
                path = line.path
                if path in paths:
                    paths[path].append(line)
                else:
                    paths[path] = [line]
            elif isinstance(line, OfAllPaths):
                if line.cause and not _are_out(line.cause, name, place, done):
                    break
                for path in in_slots(paths, line.slots, line.total_slots):
                    paths[path].append(line)
            place += 1
        progress = progress or place > first
        done[name] = place
        if place < len(lines):
            return progress
        del chain[0]
    return progress


def in_slots(paths: Iterable[str], slots: Collection[int] | None, total_slots: int) -> list[str]:
    """The paths in these slots, or all if `slots` is None. A path's slot is its xxh3_64 modulo the number of slots."""
    if slots is None:
        return list(paths)
    wanted = frozenset(slots)
    return [path for path in paths if xxhash.xxh3_64_intdigest(path.encode()) % total_slots in wanted]


def _are_out(causes: Sequence[str], own: str, place: int, done: dict[str, int]) -> bool:
    for cause in causes:
        name, _, seq = cause.rpartition(".")
        if name not in done:
            raise HarnessError(f"{own}.{place + 1}: its cause {cause} is of no trace file of this run")
        if int(seq) > (place if name == own else done[name]):
            return False
    return True
