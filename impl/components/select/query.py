"""The document of a SelectObjectContent request, and how a query ends. The node and its workers share these."""

from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta

RESULT_BYTES_MAX: Final = 32 * 1024 * 1024

Character = Annotated[str, Meta(max_length=1)]
Delimiter = Annotated[str, Meta(max_length=2)]
Offset = Annotated[int, Meta(ge=0)]


class Csv(msgspec.Struct, rename="pascal"):
    """The dialect of a CSV input or output. An empty text means the default."""

    record_delimiter: Delimiter = ""
    field_delimiter: Character = ""
    quote_character: Character = ""
    quote_escape_character: Character = ""


class CsvInput(Csv):
    """Whether the first record has names, and what a comment begins with."""

    file_header_info: Annotated[str, Meta(pattern="(?i)^(USE|IGNORE|NONE)$")] = "NONE"
    comments: Character = "#"
    allow_quoted_record_delimiter: bool = False


class CsvOutput(Csv):
    """Which fields are quoted."""

    quote_fields: Annotated[str, Meta(pattern="(?i)^(ALWAYS|ASNEEDED)$")] = "ASNEEDED"


class JsonInput(msgspec.Struct, rename="pascal"):
    """One value a line, or values of any number of lines."""

    type: Annotated[str, Meta(pattern="(?i)^(DOCUMENT|LINES)$")] = "DOCUMENT"


class JsonOutput(msgspec.Struct, rename="pascal"):
    """What follows each record."""

    record_delimiter: Delimiter = ""


class Input(msgspec.Struct, rename="pascal"):
    """The format of the object."""

    compression_type: Literal["NONE", "GZIP", "BZIP2"] = "NONE"
    csv: CsvInput | None = msgspec.field(name="CSV", default=None)
    json: JsonInput | None = msgspec.field(name="JSON", default=None)
    parquet: str | None = None

    def __post_init__(self) -> None:
        if (self.csv, self.json, self.parquet).count(None) != 2:
            raise ValueError("give one of CSV, JSON and Parquet")

    @property
    def has_lines(self) -> bool:
        """Does every delimiter end a record?"""
        if self.csv is not None:
            return not self.csv.allow_quoted_record_delimiter
        return self.json is not None and self.json.type.upper() == "LINES"


class Output(msgspec.Struct, rename="upper"):
    """The format of the result."""

    csv: CsvOutput | None = None
    json: JsonOutput | None = None

    def __post_init__(self) -> None:
        if (self.csv is None) == (self.json is None):
            raise ValueError("give one of CSV and JSON")


class Progress(msgspec.Struct, rename="pascal"):
    """Whether the client wants a Progress event."""

    enabled: bool = False


class ScanRange(msgspec.Struct, rename="pascal"):
    """Only records that begin in these bytes count. `end` is inclusive; alone, it is the length of a suffix."""

    start: Offset | None = None
    end: Offset | None = None


class SelectObjectContentRequest(msgspec.Struct, rename="pascal"):
    """A query."""

    expression: str
    expression_type: Literal["SQL"]
    input_serialization: Input
    output_serialization: Output
    request_progress: Progress | None = None
    scan_range: ScanRange | None = None


class SelectJob(msgspec.Struct):
    """A query, and the size of its object."""

    request: SelectObjectContentRequest
    size_bytes: int


class Ending(msgspec.Struct):
    """How a query ended. If there is an `error`, there is no result."""

    error: str = ""
    scanned_bytes: int = 0
    processed_bytes: int = 0


class QueryError(Exception):
    """The query is not valid, or does not fit the object."""
