"""The section `grpc` of the configuration."""

from typing import Annotated, ClassVar

from impl.config.schema import GIB, KIB, MIB, Range
from impl.config.settings import ComponentSection, Settings
from impl.config.source import Source


class GrpcSettings(ComponentSection, frozen=True):
    """The gRPC API (docs/use/clients.md#grpc)."""

    KEY: ClassVar[str] = "grpc"
    IS_FOR_CLIENTS: ClassVar[bool] = True

    enabled: bool = False
    """Serve gRPC on the client ports. If the cluster has access keys, `s3.simple_keys` must also be true."""
    calls_max: Annotated[int, Range(1, 65536)] = 128
    """The maximum number of concurrent calls. At the limit, the address with the most calls loses its slowest call."""
    message_bytes_max: Annotated[int, Range(KIB, GIB)] = 4 * MIB
    """The maximum size of one message. Larger objects must be transferred with the streaming methods."""

    def check_cluster(self, source: Source, settings: Settings) -> None:
        if not self.enabled:
            if any(node.grpc_bind_addr for node in settings.nodes):
                source.error("enabled", "false", "a node has a grpc_bind_addr; use true, or remove the address")
            return
        if not settings.s3.enabled:
            source.error("enabled", "true", "gRPC is served through the S3 API; set s3.enabled to true")
        if settings.s3.credentials_file and not settings.s3.simple_keys:
            source.error("enabled", "true", "clients send their secret with each call; allow that with s3.simple_keys")
        if (least := 8 * self.message_bytes_max) > settings.limits.documents_bytes_max:
            remedy = f"use less, or set limits.documents_bytes_max to {least} or more"
            source.error("message_bytes_max", self.message_bytes_max, remedy)
