"""Opens the archive that the configuration names."""

from impl.base.environment import Clock, Disk, Random
from impl.config.tiers import ArchiveSettings
from impl.origin.bucket.directory import open_directory
from impl.origin.bucket.interface import Archive


async def open_archive(settings: ArchiveSettings, was_there: bool, clock: Clock, random: Random, disk: Disk) -> Archive:
    """Open the archive of these settings, whose kind is not none. It may be unreachable now and come back later.

    `was_there`: the archive has answered before, so an empty directory cannot be it. Raises ArchiveRefused for a
    directory that holds something else.
    """
    if settings.s3 is not None:
        from impl.origin.bucket.s3 import open_s3  # boto3 is a third of a node's imports, and most nodes do not need it

        return await open_s3(settings.s3, clock, random)
    assert settings.directory is not None  # the configuration has one of the two
    return await open_directory(settings.directory, clock, random, disk=disk, was_there=was_there)
