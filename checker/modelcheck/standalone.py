"""Reads standalone models: ordinary TLA+ or PlusCal modules with TLC configurations, as any user of TLC has them.

A standalone model needs neither spec mutants nor a declared number of states. Generated files go into a scratch
directory, which has symbolic links to the other files of the model's folder.
"""

import re
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.modelcheck.model import BoundedModel, Suite, read_model
from checker.tla import pluscal, tlc, tlc_config
from checker.tla.libraries import dependencies, module_texts, without_comments, write_modules
from checker.untrusted import replace_file

_EMBEDDED_CONFIG: Final = r"(?s)-{{4,}}\s*CONFIG\s+{name}\s*-{{4,}}(.*?)(?:={{4,}}|\Z)"


@dataclass(frozen=True, slots=True)
class Reader:
    """A reader of a user's own TLA+ modules and TLC configurations, which translates PlusCal where necessary.

    Attributes:
        libraries: Further folders and jars to search for modules.
        scratch: The directory for generated files. It must exist until the models have been checked.
        copies: The directory that keeps translated modules, because the line numbers in reports refer to them.
        retranslates: Whether to translate PlusCal even if the module already has a translation.
    """

    tool: tlc.Tool
    libraries: Sequence[Path]
    scratch: Path
    copies: Path
    retranslates: bool = False

    def suite(self, path: Path, config: Path | None) -> Suite:
        """Return a suite with the model of one .tla file, or with a model for each .cfg file in a folder.

        Args:
            path: The .tla file or the folder.
            config: The configuration for a .tla file, or None for the module's own. It must be None for a folder.

        Raises:
            CannotCheck: A module, configuration or library is missing or unusable, or PlusCal cannot be translated.
        """
        module_texts(self.libraries)  # TLC would ignore a library that it cannot read
        if not path.is_dir():
            return Suite([self._model(path, config)], [])
        if config is not None:
            raise CannotCheck(f"--config {config} needs a module, but {path} is a folder")
        if not (configs := sorted(path.glob("*.cfg"))):
            raise CannotCheck(f"{path}: has no .cfg file; name a .tla file, or a folder with models")
        return Suite([self._model(_module_of(each), each) for each in configs], [])

    def _model(self, module: Path, given: Path | None) -> BoundedModel:
        if module.suffix != ".tla" or not module.is_file():
            raise CannotCheck(f"{module}: is not a TLA+ module; name a .tla file, or a folder with models")
        texts = dependencies(module_texts([module.parent, *self.libraries]), module.stem)
        translations, notes = self._translated(texts)
        config = given or module.with_suffix(".cfg")
        if given is None and not config.exists():
            embedded = re.search(_EMBEDDED_CONFIG.format(name=re.escape(module.stem)), texts[module.stem])
            if embedded or module.stem in translations:
                notes += [] if embedded else [f"there is no {config.name}, so the translator's configuration is used"]
                config = Path(tempfile.mkdtemp(dir=self.scratch), config.name)
                config.write_text(embedded[1] if embedded else translations[module.stem].config, encoding="utf-8")
        if not config.is_file():
            raise CannotCheck(f"{config}: no such file; name a configuration of TLC with --config")
        used = dict(tlc_config.sections(config.read_text(encoding="utf-8", errors="replace")))
        if "ALIAS" in used and "ALIAS" in self.tool.features.missing_keywords:
            notes.append("this TLC does not know ALIAS, so a counterexample shows all variables")
        if translations:
            module = self._beside(module, {name: each.module for name, each in translations.items()})
        model = read_model(config, self.libraries)
        if used.keys() <= {"CONSTANT", "CHECK_DEADLOCK"}:
            code = "\n".join(map(without_comments, texts.values()))
            model = replace(model, has_only_assumptions=bool(re.search(r"\bASSUM(E|PTION)\b", code)))
        return replace(model, name=config.stem, module=module, is_standalone=True, notes=tuple(notes))

    def _translated(self, texts: dict[str, str]) -> tuple[dict[str, pluscal.Translation], list[str]]:
        """Translate the PlusCal modules that need it, and return the translations by name and notes for the user."""
        translations, notes = {}, []
        for name, text in sorted(texts.items()):
            if not pluscal.has_algorithm(text):
                continue
            if self.retranslates or not pluscal.translation_in(text):
                translations[name] = pluscal.translate(self.tool.parser, name, text)
                copy = self._kept(name, translations[name])
                notes.append(f"the PlusCal in {name}.tla was translated; line numbers refer to {copy}")
            elif not self._is_current(name, text):
                notes.append(
                    f"the translation in {name}.tla was checked as it is written, but is not what this translator "
                    "makes of the algorithm; if that has changed, use --translate"
                )
        if self.retranslates and not translations:
            raise CannotCheck(f"--translate: there is no PlusCal in {', '.join(sorted(texts))}; leave the option out")
        return translations, notes

    def _kept(self, name: str, translation: pluscal.Translation) -> str:
        try:
            self.copies.mkdir(parents=True, exist_ok=True)
            replace_file(file := self.copies / f"{name}.tla", translation.module.encode())
        except OSError:
            return "a copy"
        return str(file)

    def _is_current(self, name: str, text: str) -> bool:
        try:
            new = pluscal.translate(self.tool.parser, name, text).module
        except CannotCheck:  # it may be written for a newer translator
            return False
        return pluscal.translation_in(new) == pluscal.translation_in(text)

    def _beside(self, module: Path, changed: dict[str, str]) -> Path:
        """Mirror a module's folder in the scratch directory, and return the path of the module there.

        `changed` maps the names of modules to their new texts. All other files are links to the originals.
        """
        folder = write_modules(changed, Path(tempfile.mkdtemp(dir=self.scratch)))
        for entry in module.parent.iterdir():
            if not (folder / entry.name).exists():
                (folder / entry.name).symlink_to(entry.absolute())
        return folder / module.name


def _module_of(config: Path) -> Path:
    """Return the .tla file that a configuration belongs to. Raises CannotCheck if the names do not show which.

    The first choice is the module whose name is the longest prefix of the configuration's name. The second choice is
    the only module in the folder.
    """
    modules = sorted(config.parent.glob("*.tla"), key=lambda module: -len(module.stem))
    fitting = [module for module in modules if config.stem.startswith(module.stem)]
    if not fitting and len(modules) != 1:
        raise CannotCheck(f"{config}: its name does not say which module it is for; check MODULE.tla --config {config}")
    return (fitting or modules)[0]
