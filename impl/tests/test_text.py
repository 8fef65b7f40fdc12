"""Every kind of file that users write is read as Windows saves it, and no input is changed to make it decodable."""

import base64
import os
import time
from collections.abc import Callable
from pathlib import Path

import pytest
import typer

from impl.access import credentials
from impl.access.policy.parser import parse, parse_identity, parse_trust
from impl.access.tests.auth_rig import KEY, REGION, SECRET, Sent
from impl.api.s3.shared.forwarding import as_text
from impl.api.s3.wire import control, forms
from impl.base import s3_errors
from impl.base.errors import AmberioError
from impl.base.text import BadText, read_text
from impl.cli.iam_client import read_policy
from impl.cli.origin_options import _digest_of_token, credential_fields
from impl.config.apis import TargetSettings
from impl.server.config_file import read_tree
from impl.server.local_secret import read_secret
from impl.server.recover_command import _given_keys
from impl.services.jobs.delivery_client import _signed

KINDS: dict[str, tuple[Callable[[Path], object], str]] = {
    "configuration": (read_tree, "s3:\n  region: Gehälter\n"),
    "credentials": (
        lambda file: credentials.load(file).find(KEY),
        f"keys:\n- access_key_id: {KEY}\n  secret: {SECRET}\n",
    ),
    "cluster secret": (lambda file: read_secret(file, "file"), f"{SECRET}\n"),
    "master key": (lambda file: _given_keys([str(file)]), f"{SECRET}\n"),
    "policy": (read_policy, '{\n"Resource": "Gehälter"}\n'),
    "key of an origin": (
        lambda file: credential_fields(f"file:{file}", ""),
        f"AWS_ACCESS_KEY_ID={KEY}\nAWS_SECRET_ACCESS_KEY={SECRET}\n",
    ),
    "token": (lambda file: _digest_of_token(str(file)), f"{SECRET}\n"),
}


@pytest.fixture
def saved(tmp_path: Path) -> Callable[[bytes], Path]:
    def save(content: bytes) -> Path:
        (file := tmp_path / "file").write_bytes(content)
        file.chmod(0o600)
        return file

    return save


@pytest.mark.parametrize("kind", KINDS)
def test_a_file_from_windows_gives_the_same_result(saved: Callable[[bytes], Path], kind: str) -> None:
    read, text = KINDS[kind]
    expected = read(saved(text.encode()))
    for encoding in ("utf-8", "utf-16-le", "utf-16-be"):
        assert read(saved(("\ufeff" + text.replace("\n", "\r\n")).encode(encoding))) == expected


@pytest.mark.parametrize("kind", KINDS)
def test_another_encoding_is_refused_with_the_cause_and_without_the_text(
    saved: Callable[[bytes], Path], kind: str
) -> None:
    read, text = KINDS[kind]
    for content, cause in (
        (f"\nä{text}".encode("cp1252"), "line 2 is not UTF-8 text"),
        (text.replace("ä", "a").encode("utf-16-le"), "UTF-16 without a byte-order mark"),
    ):
        with pytest.raises((AmberioError, typer.BadParameter), match=cause) as refused:
            read(saved(content))
        assert SECRET not in str(refused.value)


def test_a_huge_file_is_refused_without_being_read(saved: Callable[[bytes], Path]) -> None:
    os.truncate(file := saved(b""), 2**40)
    with pytest.raises(BadText, match="larger than the limit of 8,388,608 bytes"):
        read_text(file)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ('{"Statement": [{"Effect": "Deny", "Effect": "Allow"}]}', "the key 'Effect' is repeated"),
        ("[" * 5000, "nested too deeply"),
        ('["\\ud800"]', "half of a surrogate pair"),
        ("", "Expecting value: line 1"),
    ],
    ids=["repeated", "deep", "surrogate", "empty"],
)
def test_every_reader_of_policies_names_the_defect_of_the_json(
    saved: Callable[[bytes], Path], text: str, cause: str
) -> None:
    readers: list[Callable[[], object]] = [
        lambda: read_policy(saved(text.encode())),
        lambda: parse(text.encode(), "bucket"),
        lambda: parse_identity(text, "label"),
        lambda: parse_trust(text, "label"),
        lambda: forms.read_policy(base64.b64encode(text.encode()).decode()),
    ]
    for read in readers:
        with pytest.raises(AmberioError, match=cause):
            read()


def test_a_header_or_a_tag_name_that_is_not_utf_8_is_refused_instead_of_changed() -> None:
    assert as_text([("content-disposition", "ä".encode().decode("latin-1"))]) == {"content-disposition": "ä"}
    for read in (lambda: as_text([("content-disposition", "\xe4")]), lambda: control.tag_keys("tagKeys=%E4")):
        with pytest.raises(s3_errors.InvalidArgument, match="not valid UTF-8"):
            read()


def test_a_replica_keeps_the_bytes_of_headers_that_are_not_utf_8() -> None:
    target = TargetSettings("far", "s3", region=REGION, access_key_id=KEY, secret_access_key=SECRET)
    given = {"content-disposition": "\xe4", "x-amz-meta-old": "\xe4", "x-amz-meta-new": "\xc3\xa4"}
    sent = _signed(target, "PUT", "http://store.test/b/k", given, "0" * 64)
    assert {name: sent[name] for name in given} == given | {"x-amz-meta-old": "=?ISO-8859-1?B?5A==?="}
    arrived = {name.lower().encode(): value.encode("latin-1") for name, value in sent.items()}
    assert Sent("PUT", "/b/k", "", arrived).verified(time.time()).identity.access_key_id == KEY
