"""Plugs S3 Select into a server."""

from collections.abc import Mapping
from functools import partial
from typing import Final

from impl.api.s3.call import Handle
from impl.components.interface import Component
from impl.components.select.operation import select
from impl.job_processes.pool import Workers


class SelectComponent(Component):
    """The component that adds S3 Select, the operation SelectObjectContent, to the S3 API."""

    def s3_operations(self, workers: Workers) -> Mapping[str, Handle]:
        return {"SelectObjectContent": partial(select, workers)}


COMPONENT: Final = SelectComponent()
