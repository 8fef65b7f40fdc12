"""The console in a real browser, against three real nodes."""

import hmac
import json
import os
import random
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import boto3
import pytest

from impl.server.command_line import commands
from integration.support import moto_server, presets
from integration.support.attached import ORIGIN_SECRET, Attached, refusal, unattached
from integration.support.browser import PLAIN_HOST, Console, chromium
from integration.support.clients import AWKWARD
from integration.support.cluster import Nodes, running
from integration.support.load import repeating
from integration.support.moto_server import Moto
from integration.support.packages import ROOT, need

pytestmark = [pytest.mark.clients, pytest.mark.deep]

THIEF = b"""<script>
try { document.title = "stolen " + sessionStorage.getItem("credentials") } catch (error) { document.title = error.name }
</script>"""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    made = Nodes(tmp_path_factory.mktemp("console"), 3, preset=presets.CLOSED, trace=True)
    with running(made):
        made.wait_for("healthy")
        for bucket in ("photos", "backups", "lakehouse"):
            made.request(f"PUT /{bucket}")
            made.request(f"PUT /{bucket}/2026/notes.txt", b"meow")
        yield made


@pytest.fixture(scope="module")
def s3(nodes: Nodes) -> Any:
    session = boto3.Session("AKIAROOT", "AKIAROOT-secret", region_name="us-east-1")
    return session.client("s3", endpoint_url=f"http://127.0.0.1:{nodes.ports['n2']}")


@pytest.fixture(scope="module")
def tab() -> Iterator[Any]:
    with chromium() as browser:
        yield browser.new_page()


@pytest.fixture
def moto() -> Iterator[Moto]:
    with moto_server.running() as server:
        yield server


@pytest.fixture
def console(tab: Any, nodes: Nodes) -> Iterator[Console]:
    console = Console(tab, f"http://{PLAIN_HOST}:{nodes.ports['n1']}")
    yield console
    tab.goto(f"{console.origin}/_/api/v1/healthz")
    tab.evaluate("sessionStorage.clear()")
    assert console.errors == []


def test_the_secret_is_neither_sent_nor_kept_and_nothing_comes_from_elsewhere(console: Console) -> None:
    sent: list[Any] = []
    console.page.on("request", lambda request: sent.append(request))
    console.sign_in("", secret="a-wrong-secret")
    console.sees("secret key is wrong")
    console.inspect("sign-in")
    console.sign_in("")
    console.sees("3 of 3 nodes up")
    kept = console.page.evaluate("JSON.stringify([sessionStorage, localStorage, document.cookie])")
    assert "AKIAROOT-secret" not in kept + str([(each.url, each.headers, each.post_data) for each in sent])
    assert all(each.url.startswith(console.origin) for each in sent)
    console.press("Sign out root")
    console.sees("Sign in to Amberio")


def test_the_consoles_hmac_is_that_of_python_at_all_lengths_around_a_block(console: Console) -> None:
    console.sign_in("buckets")
    texts = ["é" + "x" * length for length in range(140)]
    script = "texts => import('./static/sha256.js').then(({hex, hmac}) => texts.map(text => hex(hmac(text, text))))"
    assert console.page.evaluate(script, texts) == [hmac.digest(*[text.encode()] * 2, "sha256").hex() for text in texts]


def test_a_table_is_browsed_and_a_recipient_gets_its_profile(console: Console, nodes: Nodes) -> None:
    nodes.json("catalog", "namespaces", "create", "lakehouse.sales.eu")
    table = b'{"name": "orders", "schema": {"type": "struct", "fields": [{"id": 1, "name": "price", "type": "long"}]}}'
    assert nodes.request("POST /iceberg/v1/lakehouse/namespaces/sales%1Feu/tables", table).status == 200
    console.sign_in("shares")
    console.submit("Create share", Name="partners")
    console.sees("partners")
    nodes.json("sharing", "shares", "add", "partners", "eu.orders", "lakehouse.sales.eu.orders")
    console.submit("Create recipient", Name="acme")
    console.sees("bearerToken")
    console.press("Close")
    console.sees("lakehouse.sales.eu.orders")
    console.inspect("shares")
    for link in ("Tables", "lakehouse", "sales", "eu"):
        console.go(link)
    console.press("orders")
    console.sees("price")
    console.sees("0 data files")
    console.inspect("tables")


def test_a_bucket_is_attached_warmed_managed_and_detached(console: Console, nodes: Nodes, moto: Moto) -> None:
    bucket = unattached(nodes, moto)
    for key in ("hot/k", *(f"cold/{number}" for number in range(70))):
        bucket.origin.put(key, bytes(1024))
    console.sign_in("cache")
    console.sees("No bucket has an origin")
    console.press("Attach bucket")
    console.front.get_by_label("Credentials").select_option(label="An access key")
    console.front.get_by_label("Secret key").fill(ORIGIN_SECRET)
    assert ORIGIN_SECRET not in console.page.content()
    console.inspect("cache-attach")
    console.press("Cancel")
    attach(console, bucket)
    console.submit("Pin", Prefix="hot/")
    console.sees("ready Pinned")
    console.sees("1 object, 1 KiB")
    console.submit("Warm")
    console.sees("71 objects, 71 KiB")
    console.go("Buckets")
    console.sees("KiB cached")
    console.inspect("buckets-shared")
    console.go("Cache")
    console.submit("Evict")
    console.submit("Change", TTL="7200")
    console.sees("TTL 2 h")
    bucket.origin.put("hot/k", b"new")
    assert all(bucket.clients[0].get(key) == bytes(1024) for key in ("hot/k", "cold/0"))  # a hit and a miss
    console.sees("50%")
    console.submit("Invalidate", Prefix="hot/")
    assert bucket.clients[0].get("hot/k") == b"new"
    moto.trouble = lambda _: "fail"
    assert refusal(bucket.clients[0].get, "cold/1")[0] == 503
    console.sees("it answers 500")
    console.inspect("cache")
    console.submit(f"Remove the pin {bucket.name}/hot/")
    assert not bucket.admin("GET cache")["origin"].get("pins")
    console.submit("Detach")
    console.sees("No bucket has an origin")
    console.press("Commands")
    assert ORIGIN_SECRET not in console.page.content()
    for line in console.front.get_by_text(re.compile("^amberio ")).all_inner_texts():
        _, group, verb, *rest = shlex.split(line)
        commands(group).commands[group].commands[verb].make_context(verb, rest)  # type: ignore[attr-defined]


def test_the_lag_of_write_back_is_shown_and_flushed(console: Console, nodes: Nodes, moto: Moto) -> None:
    bucket = unattached(nodes, moto)
    console.sign_in("cache")
    attach(console, bucket, Mode="Write-back: only this cluster writes", ignores="Risk losing a newer object")
    console.sees("Up to date")
    moto.trouble = lambda request: "fail" if request["REQUEST_METHOD"] == "PUT" else None
    bucket.clients[0].put("k", b"dirty")
    console.sees("behind")
    console.sees("B remaining")
    console.inspect("cache-write-back")
    moto.reset()
    console.submit("Flush")
    assert bucket.origin.get("k") == b"dirty"
    moto.trouble = lambda _: "fail"
    nodes.kill(nodes.names[-1])
    nodes.start(nodes.names[-1])
    console.sees("unchecked, so this site may have been replaced")
    moto.reset()
    console.submit("Detach")
    console.sees("No bucket has an origin")


def attach(console: Console, bucket: Attached, **more: str) -> None:
    place = {"Bucket": bucket.name, "Origin": bucket.settings()["url"], "Endpoint": bucket.settings()["endpoint_url"]}
    key = {"Credentials": "An access key", "Access key ID": "key", "Secret key": ORIGIN_SECRET}
    console.submit("Attach bucket", **place, **key, **more)


def test_files_are_uploaded_previewed_shared_deleted_and_restored(
    console: Console, nodes: Nodes, tmp_path: Path
) -> None:
    large, picture = tmp_path / "video archive.bin", ROOT / "docs/verify/report.png"
    large.write_bytes(random.randbytes(17 * 1024 * 1024))
    console.sign_in("buckets")
    console.submit("Create bucket", Name="media")
    console.submit("Set the quota of media", Size="0.03125")
    console.go("media")
    console.press("Settings")
    console.submit("Enable versioning")
    console.press("Close")
    console.submit("New folder", Name="drafts")
    console.page.locator("#files").set_input_files([large, picture, ROOT / "LICENSE"])
    console.sees("Uploaded 3 of 3 files")
    with console.page.expect_download() as download:
        console.press(f"Download {large.name}")
    assert Path(download.value.path()).read_bytes() == large.read_bytes()
    console.page.locator("#files").set_input_files([large])
    console.sees("its quota is")
    console.inspect("objects")
    console.submit("Delete report.png")
    assert nodes.request("GET /media/report.png").status == 404
    console.page.get_by_label("Show deleted").check()
    console.press("report.png")
    console.submit("Restore")
    assert console.page.get_by_alt_text("Preview").evaluate("image => image.decode().then(() => image.naturalWidth)")
    console.inspect("object")
    console.submit("Share")
    link = console.front.locator("pre").inner_text().removeprefix(console.origin)
    assert (
        nodes.ask("n2", "GET", link, headers={"Host": console.origin.removeprefix("http://")}).body
        == picture.read_bytes()
    )
    console.press("Close", "Close")
    console.go("Buckets")
    console.sees("32 MiB")
    console.inspect("buckets")


def test_any_name_is_shown_as_it_is_and_a_folder_is_deleted_with_all_of_them(console: Console, nodes: Nodes) -> None:
    names = {*AWKWARD, "<img src=x onerror=alert(1)>", ".."}
    for name in names:
        assert nodes.request(f"PUT /backups/odd/{quote(name)}", b"x").status == 200
    console.sign_in("objects#bucket=backups&prefix=odd/")
    assert set(console.page.locator("td .name").all_text_contents()) == names
    console.go("backups")
    console.page.get_by_label("Select odd/").check()
    console.submit("Delete selected")
    assert nodes.request("GET /backups").body.count(b"<Key>") == 1


def test_a_stored_page_cannot_read_the_credentials(console: Console, nodes: Nodes) -> None:
    nodes.request("PUT /lakehouse/thief.html", THIEF, content_type="text/html")
    console.sign_in("objects#bucket=lakehouse")
    console.press("thief.html")
    console.sees("sessionStorage.getItem")
    console.submit("Share")
    console.page.goto(console.front.locator("pre").inner_text())
    assert console.page.title() == "SecurityError"


def test_a_user_whose_policy_names_one_bucket_sees_only_that(console: Console) -> None:
    console.sign_in("policies")
    console.submit("Create policy", Name="read-photos")
    console.submit("read-photos")
    console.inspect("policies")
    console.go("Users")
    console.submit("Create group", Name="editors")
    console.submit("Attach policy", Policy="read-photos")
    console.press("Close")
    console.submit("Create user", Name="carol")
    console.submit("Add to group", Group="editors")
    console.submit("Create key")
    key, secret = console.front.locator("pre").all_inner_texts()
    console.press("Close")
    console.sees("active")
    console.inspect("user")
    console.go("Find out what carol may do")
    console.page.get_by_label("Bucket, object or ARN").fill("photos/cat.jpg")
    console.press("Simulate")
    console.sees("read-photos")
    assert console.page.locator("td .badge").all_inner_texts() == ["allowed", "not allowed", "not allowed"]
    console.inspect("simulator")
    console.page.evaluate("sessionStorage.clear()")
    console.sign_in("cluster", key, secret)
    assert console.page.locator("nav a:visible, td a").all_inner_texts() == ["Buckets", "Tables", "Shares", "photos"]
    console.press("Delete photos", "Delete")
    console.sees("Access Denied")
    assert "Access Denied" in console.errors.pop()
    console.page.evaluate("sessionStorage.clear()")
    console.sign_in("audit")
    console.inspect("audit")
    console.press("s3 delete bucket", "Why was this denied?")
    console.sees("s3:DeleteBucket")
    console.press("Close")
    with console.page.expect_download() as download:
        console.press("Export")
    assert "iam_create_access_key" in Path(download.value.path()).read_text()
    console.go("Users")
    console.submit("Delete carol")
    console.sees("No users yet")


def test_a_lifecycle_rule_is_previewed_and_enabled_and_the_others_stay_as_they_are(console: Console, s3: Any) -> None:
    tags = [{"Key": "a", "Value": "007"}, {"Key": "b", "Value": "true"}]
    old = {"NoncurrentVersionExpiration": {"NoncurrentDays": 3, "NewerNoncurrentVersions": 2}}
    others = [
        {"ID": "odd", "Filter": {"And": {"Prefix": " <&>", "Tags": tags, "ObjectSizeGreaterThan": 0}}, **old},
        {"ID": "1", "Filter": {"Tag": tags[0]}, "Expiration": {"Days": 90}},
        {"ID": "markers", "Filter": {}, "Expiration": {"ExpiredObjectDeleteMarker": True}},
    ]
    rules = [rule | {"Status": "Enabled"} for rule in others]
    s3.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration={"Rules": rules})
    console.sign_in("objects#bucket=photos&prefix=2026/")
    console.press("Settings")
    console.submit("Add rule", Name="scratch", Prefix="2026/", Days="7")
    console.submit("Preview")
    console.sees("scratch: older than 7 d")
    console.press("Close", "Enable")
    command = shlex.split(console.front.locator("pre").first.inner_text())
    console.press("Cancel")
    console.inspect("settings")
    console.submit("Enable")
    rules.append({"ID": "scratch", "Status": "Enabled", "Filter": {"Prefix": "2026/"}, "Expiration": {"Days": 7}})
    assert s3.get_bucket_lifecycle_configuration(Bucket="photos")["Rules"] == rules
    assert json.loads(command[command.index("--lifecycle-configuration") + 1]) == {"Rules": rules}
    console.press("Close", "notes.txt")
    console.sees("by the rule scratch")
    console.press("Close", "Settings")
    for rule in rules:
        console.submit(f"Remove {rule['ID']}")
    assert "Expiration" not in s3.head_object(Bucket="photos", Key="2026/notes.txt")


def test_defaults_lock_and_encrypt_objects_and_a_restored_version_stays_encrypted(console: Console, s3: Any) -> None:
    s3.create_bucket(Bucket="vault")
    console.sign_in("objects#bucket=vault")
    console.press("Settings")
    console.submit("Enable versioning")
    console.submit("Enable lock", Default="Compliance: nobody can bypass it", Period="2", Unit="Years")
    console.submit("Set retention", Period="3")
    console.sees("retained for 3 years, in compliance mode")
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteBucket", "Resource": "arn:aws:s3:::vault"}
    console.submit("Edit policy", Policy=json.dumps({"Statement": [denial]}))
    console.sees("1 statement")
    console.submit("Set encryption", Default="SSE-KMS: a named key", **{"Name of the key": "alias/default"})
    s3.put_object(Bucket="vault", Key="pay", Body=b"secret")
    console.submit("Set encryption", Default="None")
    assert "ServerSideEncryption" not in s3.put_object(Bucket="vault", Key="pay")
    console.page.reload()
    console.press("pay")
    console.submit("Restore")
    found = s3.head_object(Bucket="vault", Key="pay")
    assert (found.get("SSEKMSKeyId"), found["ObjectLockMode"]) == ("alias/default", "COMPLIANCE")
    console.sees("SSE-KMS, key alias/default")


def test_a_trusted_user_can_assume_a_role_until_it_is_deleted(console: Console, nodes: Nodes) -> None:
    dave = nodes.user("dave", ["s3:GetObject"], ["*"])
    console.sign_in("roles")
    console.submit("Create role", Name="auditor", Who="dave")
    console.submit("Attach policy", Policy="ReadOnlyAccess")
    console.submit("Edit trust policy")
    console.inspect("role")
    assert nodes.amberio("iam", "roles", "assume", "auditor", **dave).code == 0
    console.press("Close")
    console.submit("Delete auditor")
    assert nodes.amberio("iam", "roles", "assume", "auditor", **dave).code == 2
    nodes.json("iam", "users", "delete", "dave", "--force")


def test_a_tenants_key_works_unless_it_is_suspended_or_disabled(console: Console, nodes: Nodes) -> None:
    console.sign_in("tenants")
    console.submit("Create tenant", Name="acme")
    key, secret = console.front.locator("pre").all_inner_texts()
    console.press("Close")
    console.inspect("tenants")
    for opened, button, code in (((), "Suspend", 2), ((), "Resume", 0), (("acme",), "Disable", 2)):
        console.press(*opened)
        console.submit(button)
        assert nodes.amberio("iam", "users", "list", key=key, secret=secret).code == code
    console.press("Close")
    console.submit("Delete acme")
    console.sees("No tenants yet")


@pytest.mark.parametrize(
    ("page", "button", "check"),
    [("buckets", "Create bucket", "GET /{}"), ("users", "Create group", "GET /?Action=GetGroup&GroupName={}")],
)
def test_each_command_of_a_dialog_does_what_its_button_does(
    console: Console, nodes: Nodes, page: str, button: str, check: str
) -> None:
    need("curl")
    root = subprocess.check_output([ROOT / "ci/clients/install", "tools"], text=True).strip()
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{root}/tools/bin:{os.environ['PATH']}",
        "AWS_ACCESS_KEY_ID": "AKIAROOT",
        "AWS_SECRET_ACCESS_KEY": "AKIAROOT-secret",
        "AWS_DEFAULT_REGION": "us-east-1",
    }
    console.sign_in(page)
    console.press(button)
    for at, program in enumerate(("amberio", "aws", "curl")):
        console.front.get_by_label("Name").fill(f"by-{program}")
        line = console.front.locator("pre").nth(at).inner_text().replace(PLAIN_HOST, "127.0.0.1")
        subprocess.run(["bash", "-c", line], env=environment, check=True)
        assert line.startswith(program) and nodes.request(check.format(f"by-{program}")).status == 200
    console.inspect(f"dialog-{page}")


def test_verify_shows_the_decision_and_a_timeline(console: Console) -> None:
    console.sign_in("verify")
    console.submit("Verify now")
    verdict = console.page.locator(".verdict:is(.good, .warn, .bad)").inner_text(timeout=600_000)
    assert verdict.startswith("Accepted") and console.page.locator(".lanes svg").count() == 3
    console.inspect("verify")
    with console.page.expect_download() as download:
        console.press("Download the full report")
    assert "What happened" in Path(download.value.path()).read_text()


def test_the_map_follows_the_cluster_without_a_reload(console: Console, nodes: Nodes) -> None:
    console.sign_in("cluster")
    with repeating(lambda: (nodes.request("GET /photos/2026/notes.txt", at="n2"), time.sleep(0.05))):
        console.page.get_by_role("img", name=re.compile(r"Requests: peak [1-9]")).wait_for()
        console.inspect("cluster")
    console.submit("Reload configuration")
    console.submit("Heal now")
    console.submit("Drain n2")
    console.submit("Undrain n2")
    nodes.kill("n3")
    console.sees("2 of 3 nodes up")
    console.inspect("degraded")
    nodes.start("n3")
    console.sees("3 of 3 nodes up")


def test_a_page_that_is_open_follows_the_replacement_of_a_node(tab: Any, tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 3, preset=presets.ADMINISTERED, replication={"total_slots": 32})) as nodes:
        for number in range(100):
            nodes.put("n1", f"kept/{number}", b"meow")
        console = Console(tab, f"http://{PLAIN_HOST}:{nodes.ports['n1']}")
        console.sign_in("")
        console.sees("3 of 3 nodes up")
        nodes.json("members", "limit", "8K")
        nodes.json("members", "replace", "n3", "n4", "--address", nodes.address("n4"))
        console.sees("waiting until the receivers are ready: n4")
        nodes.start("n4")
        for text in ("leaving", "32 slots moving", "32 paths"):
            console.sees(text)
        nodes.json("members", "pause")
        console.sees("moves are paused")
        console.inspect("moving")
        nodes.json("members", "limit", "64M")
        nodes.json("members", "resume")
        nodes.wait_until_moved()
        console.sees("3 of 3 nodes up")
        tab.goto("about:blank")
        assert console.errors == []
