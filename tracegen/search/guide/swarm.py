"""A guided swarm: what one generation of runs has reached determines the scenarios of the next.

A generation runs in parallel, and is reported to the guide in the order of its seeds. So the same seeds give the same
scenarios, however many processes there are.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from tracegen.search.guide.steer import Guide
from tracegen.search.swarm.pool import Chunk, workers
from tracegen.search.swarm.trial import Outcome
from tracegen.systems.amberio.generator.base import draw

GENERATION: Final = 16
CHUNK: Final = 4


def try_guided(
    seeds: Sequence[int],
    mutants: Sequence[str],
    keep: Path,
    jobs: int,
    want_every: int = 0,
    cluster: str | None = None,
) -> Iterator[Outcome]:
    """Like `swarm.pool.try_seeds`, but with the guide's scenarios. Yields outcomes in the order of the seeds."""
    guide = Guide(draw, f"{seeds[0]}")
    wanted = frozenset(seeds[want_every - 1 :: want_every]) if want_every else frozenset()
    with workers(jobs, cluster) as try_chunks:
        for at in range(0, len(seeds), GENERATION):
            generation = seeds[at : at + GENERATION]
            scenarios = {seed: guide.next(seed) for seed in generation}
            slices = (tuple(generation[at : at + CHUNK]) for at in range(0, len(generation), CHUNK))
            chunks = [
                Chunk(
                    seeds=own,
                    mutants=tuple(mutants),
                    keep=keep,
                    wanted=wanted.intersection(own),
                    scenarios={seed: scenarios[seed] for seed in own},
                )
                for own in slices
            ]
            found = {outcome.seed: outcome for outcomes in try_chunks(chunks) for outcome in outcomes}
            for seed in generation:
                guide.report(seed, scenarios[seed], found[seed].reached)
                yield found[seed]
