"""A program that prints what TLC's own reader makes of configuration files, as one line of JSON for each.

Usage: python -m checker.tests.tla.model_config JAVA JAR FILE...
"""

import json
import sys
from pathlib import Path
from typing import Any, Final

import jpype

GETTERS: Final = {
    **{"SPECIFICATION": "getSpec", "INIT": "getInit", "NEXT": "getNext", "VIEW": "getView", "ALIAS": "getAlias"},
    **{"SYMMETRY": "getSymmetry", "INVARIANT": "getInvariants", "PROPERTY": "getProperties"},
    **{"CONSTRAINT": "getConstraints", "ACTION_CONSTRAINT": "getActionConstraints", "_POSSIBLE": "getPossible"},
    **{"POSTCONDITION": "getPostConditions", "_PERIODIC": "getPeriodic", "_RL_REWARD": "getRLReward"},
}


def _items(vector: Any) -> list[Any]:
    return [vector.elementAt(at) for at in range(vector.size())]


def _text(value: Any) -> str:
    """TLC would sort a set, and escape a string again, before it prints them."""
    if hasattr(value, "elems"):
        return "{" + ", ".join(map(_text, _items(value.elems))) + "}"
    return f'"{value.val}"' if type(value).__name__.endswith(".StringValue") else str(value)


def _reading(file: str) -> dict[str, Any] | None:
    depth = jpype.JClass("tla2sany.parser.TLAplusParserTokenManager").class_.getDeclaredField("bracketCount")
    if jpype.JClass("java.lang.reflect.Modifier").isStatic(depth.getModifiers()):  # an unclosed comment leaves it set
        depth.setAccessible(True)
        depth.setInt(None, 0)
    config = jpype.JClass("tlc2.tool.impl.ModelConfig")(file, None)
    try:
        config.parse()
    except jpype.JException:
        return None
    names = {}
    for keyword, getter in GETTERS.items():
        found = getattr(config, getter)() if hasattr(config, getter) else ""
        names[keyword] = list(map(str, _items(found))) if hasattr(found, "elementAt") else str(found).split()
    constants = set()
    for module, lines in {"": config.getConstants(), **config.getModConstants()}.items():
        for name, *arguments, value in map(_items, _items(lines)):
            listed = f"({', '.join(map(_text, arguments))})" if arguments else ""
            constants.add((str(name), listed, "=", str(module), _text(value)))
    for module, table in {"": config.getOverrides(), **config.getModOverrides()}.items():
        constants.update((str(name), "", "<-", str(module), str(value)) for name, value in table.items())
    checks_deadlock = not hasattr(config, "getCheckDeadlock") or bool(config.getCheckDeadlock())
    return {"names": names, "constants": sorted(constants), "deadlock": checks_deadlock}


if __name__ == "__main__":
    _, java, jar, *files = sys.argv
    library = next(Path(java).resolve().parents[1].glob("*/server/*jvm.*"))
    jpype.startJVM(str(library), "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", classpath=[jar])
    for each in files:
        print(json.dumps(_reading(each)))
