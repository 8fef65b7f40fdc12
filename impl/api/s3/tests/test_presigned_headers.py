"""Headers that a presigned URL carries in its query."""

from impl.api.s3.input_policy import moved_to_query


def test_of_two_spellings_of_a_header_the_signed_one_counts() -> None:
    """SigV2 covers the last spelling, so a client must not be able to set a content type with another one."""
    arguments = {"AWSAccessKeyId": "key", "content-type": "text/html", "Content-Type": "image/png"}
    assert moved_to_query(arguments) == {"content-type": "image/png"}
    assert moved_to_query({"content-type": "text/html"}) == {}
