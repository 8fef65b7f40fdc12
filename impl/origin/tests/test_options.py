"""Each declared option is a field of the record, and the record is checked as a whole."""

import msgspec
import pytest

from impl.base.errors import InvalidArgument
from impl.origin.definition import Location, Origin
from impl.origin.options import OPTIONS, OriginOptions, edited


def test_every_option_sets_the_field_with_its_name() -> None:
    assert OPTIONS and set(OPTIONS) <= {*Origin.__struct_fields__, *Location.__struct_fields__}


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"url": "file://relative", "mode": "none"}, "use s3://"),
        ({"url": "file:///mnt"}, "a directory needs an exclusive mode"),
        ({"url": "file:///mnt", "mode": "none", "upload_bytes_per_s": 10**6}, "cannot be limited"),
        ({"rules": [{"prefix": "a"}]}, "rules need an exclusive mode"),
        ({"rules": [{"prefix": "a"}] * 2, "mode": "none"}, "the same prefix"),
    ],
)
def test_options_that_do_not_fit_together_are_refused(fields: dict[str, object], message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        edited(Origin("", Location("cloud")), msgspec.convert({"bucket": "b", **fields}, OriginOptions))
