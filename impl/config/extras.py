"""The sections `grpc` and `opentelemetry`: features whose libraries are optional, and are imported only if used."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from impl.config.section import Section
from impl.config.settings import GrpcSettings, Limits, NodeSettings, OpenTelemetrySettings, S3Settings
from impl.errors import ConfigError


def read_grpc(section: Section, nodes: Sequence[NodeSettings], s3: S3Settings, limits: Limits) -> GrpcSettings:
    """Read the section `grpc`."""
    usual = GrpcSettings()
    enabled = section.boolean("enabled", usual.enabled)
    if not enabled and any(node.grpc_bind_addr for node in nodes):
        section.fault("enabled", "false", "a node has a grpc_bind_addr; use true, or remove the address")
    if enabled and not s3.enabled:
        section.fault("enabled", "true", "gRPC is served through the S3 API; set s3.enabled to true")
    if enabled and s3.credentials_file is not None and not s3.simple_keys:
        section.fault("enabled", "true", "its clients send their secret with each call; allow that with s3.simple_keys")
    settings = GrpcSettings(
        enabled,
        section.integer("calls_max", usual.calls_max, low=1, high=65536),
        section.integer("message_bytes_max", usual.message_bytes_max, low=1024, high=2**30),
    )
    if enabled and (least := 8 * settings.message_bytes_max) > limits.documents_bytes_max:
        remedy = f"use less, or set limits.documents_bytes_max to {least} or more"
        section.fault("message_bytes_max", settings.message_bytes_max, remedy)
    return settings


def read_opentelemetry(section: Section) -> OpenTelemetrySettings:
    """Read the section `opentelemetry`."""
    endpoint = section.text("endpoint", "")
    if endpoint and not endpoint.startswith(("http://", "https://")):
        section.fault("endpoint", endpoint, "use the URL of an OTLP/HTTP collector, such as http://127.0.0.1:4318")
    ratio = section.number("sample_ratio", OpenTelemetrySettings().sample_ratio, above=0.0, or_zero=True)
    if ratio > 1:
        section.fault("sample_ratio", f"{ratio:g}", "use 0 to 1")
    return OpenTelemetrySettings(endpoint, ratio)


@contextmanager
def importing(extra: str) -> Iterator[None]:
    """Turns a failed import into a ConfigError that says what to install."""
    try:
        yield
    except ModuleNotFoundError as error:
        raise ConfigError(f"{extra} needs {error.name}, which is missing; pip install 'amberio[{extra}]'") from None
