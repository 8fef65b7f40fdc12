"""A node addresses an origin as boto3 does with the same settings. No test connects anywhere."""

import os
from collections.abc import Iterator
from pathlib import Path

import botocore.session
import pytest
from botocore.config import Config
from yarl import URL

from impl.base.errors import InvalidArgument, OriginUnavailable
from impl.origin.definition.options import OriginOptions, edited
from impl.origin.definition.origin import Location, Origin
from impl.origin.remote.client.endpoints import Variant, bucket_url
from impl.origin.remote.client.http import HttpTransport, _proxy_for, machine_variant
from impl.origin.remote.client.transport import TransportError


@pytest.fixture
def profile(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    for name in [name for name in os.environ if name.startswith("AWS_") or name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    machine_variant.cache_clear()
    _proxy_for.cache_clear()
    yield tmp_path / "config"
    machine_variant.cache_clear()
    _proxy_for.cache_clear()


@pytest.mark.deep
@pytest.mark.parametrize(
    ("region", "settings"),
    [
        ("cn-north-1", ""),
        ("eusc-de-east-1", ""),
        ("us-iso-east-1", ""),
        ("us-gov-west-1", "use_fips_endpoint = true"),
        ("eu-west-3", "use_dualstack_endpoint = true"),
        ("us-east-2", "use_fips_endpoint = true\ns3 =\n  use_dualstack_endpoint = true"),
    ],
)
def test_a_bucket_at_aws_has_the_url_that_botocore_gives_it(profile: Path, region: str, settings: str) -> None:
    profile.write_text(f"[default]\n{settings}\n")
    config = Config(signature_version=botocore.UNSIGNED, s3={"addressing_style": "virtual"})
    client = botocore.session.Session().create_client("s3", region, config=config)
    expected = client.generate_presigned_url("get_object", {"Bucket": "photos", "Key": "k"})
    assert bucket_url(Location("photos", region=region), machine_variant()) + "/k" == expected


def test_a_missing_fips_endpoint_is_not_replaced_by_another() -> None:
    with pytest.raises(OriginUnavailable, match="FIPS"):
        bucket_url(Location("photos", region="cn-north-1"), Variant(is_fips=True))


def test_a_directory_bucket_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="directory bucket"):
        edited(Origin("", Location()), OriginOptions("photos", url="s3://photos--usw2-az1--x-s3"))
    with pytest.raises(OriginUnavailable, match="directory bucket"):
        bucket_url(Location("photos--usw2-az1--x-s3"))


def test_the_certificates_of_the_profile_are_loaded(profile: Path) -> None:
    profile.write_text(f"[default]\nca_bundle = {profile}.pem\n")
    with pytest.raises(TransportError, match=r"config\.pem, cannot be read"):
        HttpTransport()


@pytest.mark.usefixtures("profile")
def test_a_missing_profile_leaves_the_settings_of_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_PROFILE", "missing")
    monkeypatch.setenv("AWS_USE_FIPS_ENDPOINT", "true")
    assert machine_variant() == Variant(is_fips=True)


@pytest.mark.usefixtures("profile")
@pytest.mark.parametrize("start", ["", "//", "http://"])
def test_a_proxy_needs_no_scheme(start: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTPS_PROXY", f"{start}127.0.0.1:3128")
    assert _proxy_for(URL("https://127.0.0.1:9000")) == "http://127.0.0.1:3128"
