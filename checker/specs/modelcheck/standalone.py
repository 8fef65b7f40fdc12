"""Reads standalone models: ordinary TLA+ or PlusCal modules with TLC configurations, as any user of TLC has them.

A standalone model needs neither spec mutants nor a declared number of states. Generated files go into a scratch
directory, which has symbolic links to the other files of the model's folder.
"""

import re
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.specs.modelcheck.model import BoundedModel, Suite, read_model
from checker.specs.modelcheck.vacuity import Review
from checker.support.untrusted import replace_file
from checker.tla import pluscal, sany, tla_source, tlc, tlc_config
from checker.tla.expression import spelling
from checker.tla.libraries import dependencies, module_texts, without_comments, write_modules

RETRANSLATED: Final = ".retranslated"
"""The end of the name of a model that has a fresh translation of its PlusCal, in place of the one in the file."""
_EMBEDDED_CONFIG: Final = r"(?ms)-{{4,}}\s*CONFIG\s+{name}\s*-{{4,}}(.*?)(?:^={{4,}}|\Z)"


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
            return Suite(self._models(path, config), [])
        if config is not None:
            raise CannotCheck(f"--config {config} needs a module, but {path} is a folder")
        if not (configs := sorted(path.glob("*.cfg"))):
            raise CannotCheck(f"{path}: has no .cfg file; name a .tla file, or a folder with models")
        return Suite([model for each in configs for model in self._models(_module_of(each), each)], [])

    def _models(self, module: Path, given: Path | None) -> list[BoundedModel]:
        """Return the model as it is written and, if a translation of PlusCal may be stale, with a fresh one too.

        A text that differs is not enough to fail, because another release of the translator may have written it.
        """
        if module.suffix != ".tla" or not module.is_file():
            raise CannotCheck(f"{module}: is not a TLA+ module; name a .tla file, or a folder with models")
        texts = dependencies(module_texts([module.parent, *self.libraries]), module.stem)
        model = self._model(module, given, texts)
        if self.retranslates or all(self._is_current(name, text) for name, text in texts.items()):
            return [model]
        fresh = replace(self, retranslates=True)._model(module, given, texts)
        note = "a translation differs from its PlusCal, so a fresh one is checked too; run the translator again"
        return [model, replace(fresh, name=model.name + RETRANSLATED, states=None, notes=(note, *fresh.notes))]

    def _model(self, module: Path, given: Path | None, texts: dict[str, str]) -> BoundedModel:
        translations, notes = self._translated(texts)
        config = given or module.with_suffix(".cfg")
        if given is None and not config.exists():
            embedded = re.search(_EMBEDDED_CONFIG.format(name=re.escape(module.stem)), texts[module.stem])
            if embedded:
                tlc_config.validate("\n" * embedded.string.count("\n", 0, embedded.start(1)) + embedded[1], str(module))
            if embedded or module.stem in translations:
                notes += [] if embedded else [f"there is no {config.name}, so the translator's configuration is used"]
                config = Path(tempfile.mkdtemp(dir=self.scratch), config.name)
                config.write_text(embedded[1] if embedded else translations[module.stem].config, encoding="utf-8")
        if not config.is_file():
            raise CannotCheck(f"{config}: no such file; name a configuration of TLC with --config")
        used = dict(tlc_config.sections(settings := tlc_config.read(config)))
        if "ALIAS" in used and "ALIAS" in self.tool.features.missing_keywords:
            notes.append("this TLC does not know ALIAS, so a counterexample shows all variables")
        if translations:
            module = self._beside(module, {name: each.module for name, each in translations.items()})
        model = read_model(config, self.libraries)
        texts = texts | {name: each.module for name, each in translations.items()}
        with suppress(sany.SpecError):  # TLC will report it
            source = tla_source.parse(self.tool.parser, texts, module.stem)
            tlc_config.require_temporal_properties(settings, str(config), source.levels)
            has_only_assertions = not model.described and _asserts(source, settings)
            model = replace(model, has_only_assertions=has_only_assertions, review=Review(source, module, settings))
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
        if not pluscal.has_algorithm(text) or pluscal.is_untranslated(text):
            return True
        try:
            new = pluscal.translate(self.tool.parser, name, text).module
        except CannotCheck as error:
            raise CannotCheck(
                f"{error}; so its translation may be stale. Correct the algorithm, run `checker tlc install` for a "
                "newer translator, or remove the dashes of --algorithm to check only the TLA+"
            ) from error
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


def _asserts(source: tla_source.Source, config: str) -> bool:
    """Return whether the behaviour that a configuration names can evaluate an Assert."""
    keywords = ("SPECIFICATION", "INIT", "NEXT", "CONSTRAINT", "ACTION_CONSTRAINT")
    names = [name for keyword in keywords for name in tlc_config.names(config, keyword)]
    formulas = map(source.named, (*names, *tlc_config.replacements(config).values()))
    return any(spelling(each.operator) == "Assert" for each in source.behind(*formulas))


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
