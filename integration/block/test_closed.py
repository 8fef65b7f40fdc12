"""A node whose clients must authenticate: TLS for NBD, CHAP for iSCSI. libiscsi's conformance suite runs on it."""

import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from integration.block.nodes import BlockNodes, run
from integration.support.cluster import running
from integration.support.packages import need
from integration.support.tls import of_an_authority

pytestmark = pytest.mark.clients

ALICE, BOB = "alice%alice-secret-1@", "bob%bob-secret-123@"
CHAP = [
    {"user": "alice", "secret": "alice-secret-1", "target_secret": "target-secret-1"},
    {"user": "bob", "secret": "bob-secret-123"},
]
REFUSED = (1, 10)
SHORT_SUITES = "ALL.iSCSI*,ALL.Pr[io]*,ALL.Re[ps]*,ALL.ReadCap*,ALL.Inquiry,ALL.Mode*,ALL.*.BeyondEol,ALL.*.ZeroBlocks"
SUITES = "ALL" if os.environ.get("CLIENT_JOBS") == "full" else SHORT_SUITES
"""The libiscsi suites to run. The full set (`make volumes`) writes a gigabyte in sequential durable requests."""
SKIPPED = re.compile(
    r"(EXTENDEDCOPY|RECEIVE_?COPY_?RESULTS?|WRITEATOMIC16|READDEFECTDATA1[02]) is not implemented|--allow-sanitize"
    r"|not removable|not write-protected|LBPPB < 2|does not support 0-blocks"
)
"""Every reason for which iscsi-test-cu skips something; docs/use/volumes.md explains them."""


def for_libnbd(directory: Path, files: dict[str, Path]) -> None:
    directory.mkdir()
    for key, name in (("certificate_file", "client-cert"), ("key_file", "client-key"), ("ca_file", "ca-cert")):
        shutil.copy(files[key], directory / f"{name}.pem")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BlockNodes]:
    need("nbdinfo=libnbd-bin", "iscsi-test-cu=libiscsi-bin")
    root = tmp_path_factory.mktemp("closed")
    files = of_an_authority(root, "localhost")
    for_libnbd(root / "known", files)
    for_libnbd(root / "foreign", of_an_authority(root, "other") | {"ca_file": files["ca_file"]})
    volumes = {"anonymous": ["nvme"], "chap": CHAP, "tls": {key: str(file) for key, file in files.items()}}
    with running(nodes := BlockNodes(root, 1, volumes=volumes)):
        yield nodes


def test_nbd_needs_a_certificate_of_the_authority_whose_name_is_among_the_hosts(node: BlockNodes) -> None:
    node.do("volumes create secret 1M")
    by_tls = node.nbd("secret").replace("nbd://127.0.0.1", "nbds://localhost") + f"?tls-certificates={node.root}"
    assert "TLS" in run("nbdinfo", "--size", node.nbd("secret"), codes=REFUSED)
    run("nbdinfo", "--size", f"{by_tls}/foreign", codes=REFUSED)
    node.do("volumes allow secret tls:localhost")
    run("nbdcopy", "--no-extents", f"{by_tls}/known", "null:")
    node.do("volumes allow secret tls:another")
    assert "policy" in run("nbdinfo", "--size", f"{by_tls}/known", codes=REFUSED)


def test_chap_authenticates_both_ways_and_discovery_shows_only_ones_own(node: BlockNodes) -> None:
    node.do("volumes create alices 1M")
    node.do("volumes allow alices chap:alice")
    for login in ("", "alice%wrong-secret-1@", "nobody%alice-secret-1@", BOB):
        assert "Auth" in run("iscsi-inq", node.iscsi("alices", login=login), codes=REFUSED)
    mutual = node.iscsi("alices", login=ALICE) + "?header_digest=crc32c&target_user=amberio&target_password="
    assert "AMBERIO" in run("iscsi-inq", mutual + "target-secret-1")
    run("iscsi-inq", mutual + "another-secret", codes=REFUSED)
    portals = [node.iscsi("", login=login).partition("/iqn")[0] for login in (ALICE, BOB)]
    assert ["alices" in run("iscsi-ls", portal) for portal in portals] == [True, False]


@pytest.mark.deep
def test_libiscsis_conformance_suite_passes(node: BlockNodes) -> None:
    node.do("volumes create suite 1G")
    url = node.iscsi("suite", login=ALICE)
    output = run("iscsi-test-cu", "--dataloss", f"--test={SUITES}", url, url, codes=(0, 1))
    (node.root / "suite.log").write_text(output)
    total, ran, passed = re.findall(r"^ +tests +(\d+) +(\d+) +(\d+)", output, re.MULTILINE)[0]
    assert total == ran == passed != "0", re.findall(r"^ +\d+\. .*", output, re.MULTILINE)[:20]
    assert [why for why in re.findall(r"\[SKIPPED\] (.*)", output) if not SKIPPED.search(why)] == []
