"""Finds the files around a spec that a manifest passes over, although its author probably expects them to be used."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from checker.errors import CannotCheck
from checker.support.text import read_text
from checker.tla import pluscal, tlc_config
from checker.tla.libraries import dependencies, module_texts
from checker.trace.mapping import Spec


def shadowed(module: str, search_path: Sequence[Path]) -> Iterator[str]:
    """Yield a message for each module of a spec that the manifest's own folder has in another version than a library.

    The first entry of `search_path` is that folder. A library's PlusCal without a translation is exempt, because
    `checker new-spec` puts a translated copy beside the manifest.
    """
    own, *libraries = search_path
    twins = [path for folder in libraries for path in sorted(folder.glob("*.tla")) if (own / path.name).is_file()]
    used = dependencies(module_texts(search_path), module) if twins else {}
    for path in (path for path in twins if path.stem in used):
        text = read_text(path)
        if text.split() != used[path.stem].split() and not pluscal.is_untranslated(text):
            yield f"{own / path.name} differs from {path}, and would be used in its place; remove or rename one of them"


def unused_invariants(spec: Spec, search_path: Sequence[Path]) -> Iterator[str]:
    """Yield a message for each TLC configuration near a spec that lists invariants, such as MC.cfg.

    A configuration is left out if it is named after a module that has nothing to do with the spec.
    """
    folders = {search_path[0], *(folder for folder in search_path if (folder / f"{spec.module}.tla").is_file())}
    configs = sorted(path for folder in folders for path in folder.glob("*.cfg"))
    texts = module_texts(search_path) if configs else {}
    for path in configs:
        with suppress(CannotCheck):  # other tools have files with this extension too
            is_related = spec.module in dependencies(texts, path.stem) or path.stem in dependencies(texts, spec.module)
            names = [name for name in tlc_config.names(read_text(path), "INVARIANT") if name not in spec.unchecked]
            if names and (is_related or path.stem not in texts):
                yield (
                    f"no invariant would be checked, although {path} lists {', '.join(names)}; put those that real "
                    "runs must satisfy into spec.invariants, or write invariants = [] in [spec]"
                )
