"""Operator actions on master keys, and checks of the cluster's reports on them (docs/operate/security.md)."""

from collections.abc import Sequence

from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.model.patterns import PRESENT, Satisfying
from tracegen.amberio.model.steps import ROOT, Document, Step
from tracegen.amberio.sequences.actions.operator import ModelOperator


async def rotate(operator: ModelOperator, names: Sequence[str], version: int) -> None:
    """Rotate the named master keys by the manual's procedure, to new secrets derived from `version`.

    On several nodes, also check that the rotation is refused while only one node encrypts with the new keys.
    """
    first, *others = operator.state.nodes
    old, new = _configured(operator), [_key(name, version) for name in names]
    await _reload(operator, old + new)
    if others:
        await _reload(operator, new + old, only=first)
        early = await operator.requests.execute(Step(0, ROOT, "admin:RotateMasterKeys"), operator.state, first)
        expect("a rotation while one node has the new key first", early.reply.error, "400 InvalidArgument")
    await _reload(operator, new + old)
    if "needed for history" not in await _retire(operator):
        await _reload(operator, new + [key for key in old if key["name"] not in names])


async def abandon(operator: ModelOperator, name: str) -> None:
    """Add a master key that no object needs, lose it, and abandon it once the cluster reports it as missing."""
    kept = _configured(operator)
    await _reload(operator, [*kept, _key(name, 2), _key(name, 1)])
    await _retire(operator)
    await _reload(operator, kept)
    await operator.poll("admin:GetCluster", {"health": "degraded"})
    (key_id,) = (await operator.poll("admin:ListMasterKeys", {"missing": [PRESENT]}))["missing"]
    await operator.call("admin:AbandonMasterKey", key_id=key_id)
    await _reload(operator, kept)  # or the other nodes notice only after half a minute


async def check_keys(operator: ModelOperator) -> None:
    """Check that the reported master keys are the configured keys and the cluster's secret, with none missing."""
    names = [*(key["name"] for key in _configured(operator)), "default"]
    uses = [(name, "decrypts" if name in names[:at] else "encrypts") for at, name in enumerate(names)]
    keys = (await operator.poll("admin:ListMasterKeys", {"missing": [], "obstacles": []}))["keys"]
    expect("the master keys", [(key["name"], key["here"]) for key in keys if key["here"] != "absent"], uses)


async def _retire(operator: ModelOperator) -> set[str]:
    """Start a rotation, wait until no master key is still retiring, and return the states of all keys."""
    await operator.call("admin:RotateMasterKeys")
    done = Satisfying("none retiring", lambda keys: all(key["state"] != "retiring" for key in keys))
    return {key["state"] for key in (await operator.poll("admin:ListMasterKeys", {"keys": done}))["keys"]}


async def _reload(operator: ModelOperator, keys: list[Document], only: str = "") -> None:
    for node in [only] if only else operator.deployment.cluster.nodes:
        operator.deployment.configure(node, {"encryption": {"keys": keys}})
        if node in operator.state.nodes:
            await operator.poll("admin:ReloadNode", {"refused": [], "restart_needed": []}, node=node)


def _configured(operator: ModelOperator) -> list[Document]:
    return list(operator.deployment.sections[operator.state.nodes[0]]["encryption"]["keys"])


def _key(name: str, version: int) -> Document:
    return {"name": name, "secret": f"{name:-<43}{version}"}
