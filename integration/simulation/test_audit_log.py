"""The audit log has each change before it is executed, and each denial, and a search reports what the log lacks."""

import json
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from impl.api.admin.audit import Auditor
from impl.services.admin import audit_log
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.client.retrying import AS_ROOT
from tracegen.amberio.targets.incidents.origin import THREE
from tracegen.amberio.targets.incidents.site import IncidentSite

pytestmark = pytest.mark.gate

BYPASS = {"x_amz_bypass_governance_retention": "true"}


async def page(site: IncidentSite, query: str) -> Any:
    return json.loads((await site.client.must(200, "GET", f"/_admin/v1/audit?{query}", **AS_ROOT)).body)


async def events(site: IncidentSite, query: str) -> list[tuple[str, int, str]]:
    return sorted((each["operation"], each["status"], each["details"]) for each in (await page(site, query))["events"])


def test_a_change_whose_outcome_is_never_recorded_stays_in_the_log_as_an_attempt(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        with patch.object(Auditor, "record"):  # as if the node were killed before each response
            await site.client.create("data")
            await site.client.must(200, "PUT", "/data/k", b"x")
            await site.client.must(204, "DELETE", "/data/k?versionId=null", **BYPASS)
            await site.client.must(200, "PUT", "/_admin/v1/buckets/data/quota?objects_max=7", **AS_ROOT)
            await site.client.must(200, "POST", "/_/iceberg/v1/data/namespaces", b'{"namespace": ["n"]}', **AS_ROOT)
        assert await events(site, "kind=change&search=data") == [
            ("admin_put_bucket_quota", 0, "objects_max=7"),
            ("iceberg_create_namespace", 0, ""),
            ("s3_create_bucket", 0, ""),
            ("s3_delete_object", 0, "versionId=null"),
        ]

    simulated(script, tmp_path, THREE)


def test_an_attempt_gives_way_to_its_outcome_or_is_removed_if_nothing_was_changed(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.client.create("data")
        await site.client.must(200, "PUT", "/data/k", b"x")
        await site.client.must(409, "DELETE", "/data")
        await site.client.must(204, "DELETE", "/data/k", **BYPASS)  # It names no version, so it bypasses nothing.
        assert await events(site, "kind=change&search=data") == [("s3_create_bucket", 200, "")]

    simulated(script, tmp_path, THREE)


def test_a_read_is_not_recorded_as_an_attempt(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.client.must(200, "GET", "/_admin/v1/nodes/n1/diagnostics", **AS_ROOT)
        assert await events(site, "search=diagnostics") == []

    simulated(script, tmp_path, THREE)


def test_a_batch_delete_with_refused_keys_is_also_a_denial(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.client.must(200, "PUT", "/data", x_amz_bucket_object_lock_enabled="true")
        held = await site.client.must(200, "PUT", "/data/held", b"x", x_amz_object_lock_legal_hold="ON")
        version = f"<VersionId>{held.headers[b'x-amz-version-id'].decode()}</VersionId>"
        batch = f"<Delete><Object><Key>free</Key></Object><Object><Key>held</Key>{version}</Object></Delete>"
        await site.client.must(200, "POST", "/data?delete", batch.encode(), **BYPASS)
        assert await events(site, "kind=denial&search=data") == [("s3_delete_objects", 200, 'refused=1 ["held"]')]
        assert await events(site, "kind=change&search=delete_objects") == [("s3_delete_objects", 200, "")]

    simulated(script, tmp_path, THREE)


def test_a_search_names_a_node_that_has_dropped_events_of_its_kind(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        with patch.object(audit_log, "WAITING_MAX", 0):
            await site.client.must(200, "PUT", "/data", at="n2")
        assert list((await page(site, "search=data"))["missing"]) == ["n2"]
        assert not (await page(site, "kind=denial"))["missing"]

    simulated(script, tmp_path, THREE)
