"""The types of a SelectObjectContent request and of its outcome, which the node and its workers share."""

from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta

RESULT_BYTES_MAX: Final = 32 * 1024 * 1024
EXPRESSION_CHARS_MAX: Final = 256 * 1024
"""The maximum length of a statement, as in Amazon S3. Only a worker process parses the statement."""

Character = Annotated[str, Meta(max_length=1)]
Delimiter = Annotated[str, Meta(max_length=2)]
Offset = Annotated[int, Meta(ge=0)]


class Csv(msgspec.Struct, rename="pascal"):
    """The delimiters and quoting of S3 Select's CSV input or output. An empty string selects the default."""

    record_delimiter: Delimiter = ""
    field_delimiter: Character = ""
    quote_character: Character = ""
    quote_escape_character: Character = ""


class CsvInput(Csv):
    """The format of a CSV object that S3 Select reads: its dialect, its header line, and its comment character."""

    file_header_info: Annotated[str, Meta(pattern="(?i)^(USE|IGNORE|NONE)$")] = "NONE"
    comments: Character = "#"
    allow_quoted_record_delimiter: bool = False


class CsvOutput(Csv):
    """The format of S3 Select's CSV results: their dialect, and whether fields are quoted always or as needed."""

    quote_fields: Annotated[str, Meta(pattern="(?i)^(ALWAYS|ASNEEDED)$")] = "ASNEEDED"


class JsonInput(msgspec.Struct, rename="pascal"):
    """The format of a JSON object that S3 Select reads: one value per line (LINES), or free-form (DOCUMENT)."""

    type: Annotated[str, Meta(pattern="(?i)^(DOCUMENT|LINES)$")] = "DOCUMENT"


class JsonOutput(msgspec.Struct, rename="pascal"):
    """The format of S3 Select's JSON results. `record_delimiter` follows each record, and defaults to a newline."""

    record_delimiter: Delimiter = ""


class Input(msgspec.Struct, rename="pascal"):
    """The InputSerialization of a query: the object's compression, and exactly one of CSV, JSON and Parquet."""

    compression_type: Literal["NONE", "GZIP", "BZIP2"] = "NONE"
    csv: CsvInput | None = msgspec.field(name="CSV", default=None)
    json: JsonInput | None = msgspec.field(name="JSON", default=None)
    parquet: str | None = None

    def __post_init__(self) -> None:
        if (self.csv, self.json, self.parquet).count(None) != 2:
            raise ValueError("give one of CSV, JSON and Parquet")

    @property
    def has_lines(self) -> bool:
        """Whether every record delimiter ends a record, as in JSON LINES and in CSV without quoted delimiters."""
        if self.csv is not None:
            return not self.csv.allow_quoted_record_delimiter
        return self.json is not None and self.json.type.upper() == "LINES"


class Output(msgspec.Struct, rename="upper"):
    """The OutputSerialization of a query, which selects exactly one of CSV and JSON for the result."""

    csv: CsvOutput | None = None
    json: JsonOutput | None = None

    def __post_init__(self) -> None:
        if (self.csv is None) == (self.json is None):
            raise ValueError("give one of CSV and JSON")


class Progress(msgspec.Struct, rename="pascal"):
    """The RequestProgress element of a query, which says whether the response includes a Progress event."""

    enabled: bool = False


class ScanRange(msgspec.Struct, rename="pascal"):
    """A byte range that limits a query to the records which begin within it.

    `end` is inclusive. If only `end` is given, the range is the last `end` bytes of the object.
    """

    start: Offset | None = None
    end: Offset | None = None


class SelectObjectContentRequest(msgspec.Struct, rename="pascal"):
    """The XML body of an S3 Select request: an SQL expression, with the formats of its input and output."""

    expression: Annotated[str, Meta(extra={"chars_max": EXPRESSION_CHARS_MAX})]
    expression_type: Literal["SQL"]
    input_serialization: Input
    output_serialization: Output
    request_progress: Progress | None = None
    scan_range: ScanRange | None = None


class SelectJob(msgspec.Struct):
    """The input of a worker process for S3 Select: the request, and the size of the object to query."""

    request: SelectObjectContentRequest
    size_bytes: int


class Ending(msgspec.Struct):
    """The outcome of a query: an error message ("" on success), and the bytes read before and after decompression."""

    error: str = ""
    scanned_bytes: int = 0
    processed_bytes: int = 0


class QueryError(Exception):
    """The query is not valid, or does not fit the object."""
