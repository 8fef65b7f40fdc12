"""Tests whether a corpus of traces or a bounded model detects the removal of each condition of a spec.

If nothing detects that a condition is gone, the checker gives no evidence for that condition. Each removal is called a
weakening (weakenings.py). A weakening is killed if the verdict on any valid or corrupted trace of the corpus
changes, or if a bounded model is violated or has a different number of states. Survivors must be explained
in survivors.toml. Only TLC's verdict counts, so a corrupted trace must be refused by the replay, even if it also breaks
a rule on causes.

One run of TLC tries many weakenings, each with its own initial states. A weakening that makes TLC fail counts as
killed, and the other weakenings are then run again without it.

To save time, a weakening is tried only on the traces and small models that use its operator. These omissions can add a
survivor, but can never hide one.
"""

import re
import shutil
import tempfile
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import accumulate
from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck
from checker.replay.driver import driver_of, source_of
from checker.replay.trace_data import data_module
from checker.specs.modelcheck.model import BoundedModel, find_models, module_folders
from checker.specs.modelcheck.weakenings import Weakening, switched, weakened, weakenings
from checker.support.text import read_text, read_toml
from checker.tla import tla_source, tlc
from checker.tla.libraries import module_texts, write_modules
from checker.tla.tlc_config import sections
from checker.trace.behaviours import behaviours_of, read_traces
from checker.trace.manifest import Manifest
from checker.trace.pack import Packer

KILLED_SHARE_MIN: Final = 0.95
STATES_MAX: Final = 50_000
"""The number of events to replay at which a run of TLC takes no further weakenings.

The limit bounds the work that is repeated if one of the weakenings makes TLC fail.
"""

FIRST_EVENTS: Final = 1_000
"""The maximum number of events in the first round for a weakening, which uses the shortest traces.

The remaining traces are replayed only if the weakening survives that round.
"""

MODEL_STATES_MAX: Final = 20_000
"""The default limit on the states of a model to try. Each surviving weakening costs a full search of each model."""

NO_VERDICT: Final = "no verdict: "
TIMEOUT_S: Final = 300.0
HEAP_MB: Final = 2048
SWITCH: Final = "weakened"
SWITCH_MODULE: Final = "WeakenedSwitch"
MODULE: Final = "Weakened"
BASELINE: Final = 0
"""The value of the generated TLA+ variable `weakened` that selects the unchanged spec."""

_REPLACED: Final = frozenset(("SPECIFICATION", "INIT", "NEXT", "CONSTRAINT", "CONSTRAINTS", "VIEW"))
_REACHED = re.compile(r"^<<(\d+), (\d+), (\d+)>>$")
_SWITCHED = re.compile(rf"^/\\ {SWITCH} = (\d+)$", re.MULTILINE)


class Survivor(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An entry of survivors.toml, which explains why no trace or model can detect the removal of a spec's condition.

    The entry is about replacing the text `part` by `instead` in `operator`. `conjunct` is the enclosing conjunct, or ""
    if `part` is a whole conjunct.
    """

    operator: str
    part: str
    why: str
    instead: str = "TRUE"
    conjunct: str = ""

    def is_of(self, weakening: Weakening) -> bool:
        """Return whether this entry of survivors.toml describes the given weakening."""
        return (self.operator, self.conjunct or self.part, self.part, self.instead) == (
            weakening.operator,
            weakening.conjunct,
            weakening.part,
            weakening.instead,
        )


class _Survivors(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    survivor: list[Survivor] = []


class WeakeningResult(msgspec.Struct):
    """The result of testing whether anything detects one weakening, which is the removal of a condition from a spec.

    Attributes:
        corpus: A description of how the traces detected the weakening, or "" if they did not.
        models: A description of how a bounded model detected the weakening, or "" if none did.
        undecided: A description of the models whose search timed out, or "" if none did.
    """

    name: str
    corpus: str = ""
    models: str = ""
    undecided: str = ""

    @property
    def killed(self) -> bool:
        return bool(self.corpus or self.models)


class WeakeningReport(msgspec.Struct, frozen=True):
    """The results of removing the conditions of a spec one at a time, compared with survivors.toml.

    `problems` has a message for each undetected removal without an explanation, for each obsolete explanation, and for
    too low a share of detected removals.
    """

    results: list[WeakeningResult]
    problems: list[str]

    @property
    def text(self) -> str:
        """A line for each weakening and for each problem, followed by the totals."""
        lines = [f"{one.name}: {one.corpus or one.models or 'SURVIVES'}" for one in self.results]
        total = f"{sum(one.killed for one in self.results)} of {len(self.results)} weakenings were noticed"
        return "\n".join([*lines, *self.problems, total])


# -- reading ----------------------------------------------------------------------------------------------------------


def read_survivors(path: Path) -> list[Survivor]:
    """Read survivors.toml, which explains the weakenings of a spec that nothing detects.

    Returns an empty list if the file does not exist. Raises CannotCheck if the file is unreadable or malformed.
    """
    if not path.exists():
        return []
    try:
        return msgspec.convert(read_toml(path), _Survivors).survivor
    except msgspec.ValidationError as error:
        raise CannotCheck(f"{path}: {error}") from error


# -- the corpus -------------------------------------------------------------------------------------------------------


Trials = Mapping[Weakening, Sequence[int]]
"""A mapping from each weakening to the key numbers of the traces on which to try it."""


class Corpus:
    """The valid and corrupted traces of one run directory, used to detect that a condition of the spec was removed.

    The constructor replays all traces against the unchanged spec, and raises CannotCheck if that is impossible. Each
    refused trace is cut after the refused event, so that no later event can refuse the trace in place of the removed
    condition.
    """

    def __init__(self, tool: tlc.Tool, manifest: Manifest, run: Path, timeout_s: float) -> None:
        self._tool = tool
        self._manifest = manifest
        self._timeout_s = timeout_s
        self._traces = read_traces(run, manifest)
        self._behaviours = {
            key: indices for key, indices in enumerate(behaviours_of(self._traces, manifest)) if indices
        }
        if not self._behaviours:
            raise CannotCheck(f"{run}: there is no trace of {manifest.name} here")
        source = source_of(manifest)
        self._operators = {
            self._traces.kinds.index(name): source.used_by([kind.replay]) for name, kind in manifest.kinds.items()
        }
        self.names = {key: self._traces.keys[key] for key in self._behaviours}
        self.accepted = self._cut()
        self.events = self._events(self._behaviours)

    def _cut(self) -> frozenset[int]:
        """Cut each refused trace after the refused event; return the keys of the accepted traces."""
        cursors = self._reached({}, {BASELINE: list(self._behaviours)}, every_state=True)
        accepted = set()
        for key, indices in self._behaviours.items():
            last = max(cursors[BASELINE, key])
            if last > len(indices):
                accepted.add(key)
            self._behaviours[key] = indices[:last]
        return frozenset(accepted)

    def check(self, weakenings: Sequence[Weakening], pool: ThreadPoolExecutor | None = None) -> list[str]:
        """Replay the traces against each weakened spec, and return one finding for each weakening, in order.

        A finding names a trace whose verdict has changed, or the error with which TLC failed. A finding is "" if
        nothing has changed. If `pool` is given, several TLCs run in parallel.
        """
        first, others = {}, {}
        for weakening in weakenings:
            keys = self._concerned(weakening)
            count = sum(events <= FIRST_EVENTS for events in accumulate(len(self._behaviours[key]) for key in keys))
            first[weakening], others[weakening] = keys[:count], keys[count:]
        noticed = dict.fromkeys(weakenings, "")
        for trials in (first, others):
            groups = self._groups({one: keys for one, keys in trials.items() if keys and not noticed[one]})
            for findings in pool.map(self._try, groups) if pool else map(self._try, groups):
                noticed |= findings
        return [noticed[weakening] for weakening in weakenings]

    def _concerned(self, weakening: Weakening) -> list[int]:
        """Return the keys of the traces whose verdict a weakening can change, shortest trace first.

        An assignment matters wherever its operator is applied. A guard matters only where it may have refused an event.
        """
        kinds = {kind for kind, operators in self._operators.items() if weakening.operator in operators}
        events = self._behaviours
        if weakening.is_of_guard:
            events = {key: indices[-1:] for key, indices in events.items() if key not in self.accepted}
        keys = [key for key, indices in events.items() if any(self._traces.kind[index] in kinds for index in indices)]
        return sorted(keys, key=lambda key: len(self._behaviours[key]))

    def _events(self, keys: Iterable[int]) -> int:
        return sum(len(self._behaviours[key]) for key in keys)

    def _groups(self, trials: Trials) -> Iterator[Trials]:
        group: dict[Weakening, Sequence[int]] = {}
        for weakening, keys in trials.items():
            group[weakening] = keys
            if sum(map(self._events, group.values())) >= STATES_MAX:
                yield group
                group = {}
        if group:
            yield group

    def _try(self, trials: Trials) -> dict[Weakening, str]:
        noticed = {}
        left = dict(enumerate(trials, start=BASELINE + 1))
        while left:
            try:
                reached = self._reached(left, {switch: trials[weakening] for switch, weakening in left.items()})
            except _NoVerdict as failed:
                noticed[left.pop(failed.switch)] = failed.finding
                continue
            for switch, weakening in left.items():
                noticed[weakening] = self._difference(trials[weakening], {key for own, key in reached if own == switch})
            break
        return noticed

    def _difference(self, tried: Sequence[int], accepted: set[int]) -> str:
        before = self.accepted.intersection(tried)
        differences = []
        for verdict, keys in (("accepts", accepted - before), ("refuses", before - accepted)):
            if keys:
                more = f" and {len(keys) - 1} more" if len(keys) > 1 else ""
                differences.append(f"{verdict} {self.names[min(keys)]!r}{more}")
        return "; ".join(differences)

    def _write(self, folder: Path, keys: Sequence[int]) -> None:
        packer = Packer(self._manifest, self._traces)
        packed = [packer.pack(key, self._behaviours[key], packer.records(self._behaviours[key])) for key in keys]
        with (folder / "TraceData.tla").open("w", encoding="utf-8") as file:
            file.writelines(data_module(packer, packed))

    def _reached(
        self, weakenings: dict[int, Weakening], tried: Mapping[int, Sequence[int]], *, every_state: bool = False
    ) -> dict[tuple[int, int], list[int]]:
        """Replay traces under several weakenings in one TLC, and return the cursors reached for each (switch, key).

        Args:
            weakenings: The weakening that each value of the switch variable selects.
            tried: The keys of the traces to replay for each value of the switch variable.
            every_state: Whether to return all cursors, instead of only those past the end of a trace.

        Raises:
            _NoVerdict: TLC failed under one of the weakenings.
            CannotCheck: TLC failed for another reason.
        """
        keys = sorted({key for own in tried.values() for key in own})
        number = {key: place for place, key in enumerate(keys, start=1)}
        numbers = {switch: [number[key] for key in own] for switch, own in tried.items()}
        with tempfile.TemporaryDirectory(prefix="weaken-") as scratch:
            folder = Path(scratch)
            _write_switched(folder, self._manifest, weakenings, numbers, every_state)
            self._write(folder, keys)
            outcome = tlc.run(
                self._tool,
                folder / f"{MODULE}.tla",
                folder / f"{MODULE}.cfg",
                heap_mb=HEAP_MB,
                is_short=sum(map(self._events, tried.values())) <= tlc.SHORT_STATES_MAX,
                timeout_s=self._timeout_s,
            )
        if error := outcome.error or (outcome.violated and f"{outcome.violated} is violated"):  # TLC stopped there
            found = _SWITCHED.search(outcome.behaviour[-1]) if outcome.behaviour else None
            if found is None or int(found[1]) == BASELINE:
                raise CannotCheck(f"the corpus cannot be replayed: {error}")
            raise _NoVerdict(int(found[1]), error.partition("\n")[0])
        reached: dict[tuple[int, int], list[int]] = {}
        for line in outcome.printed:
            if match := _REACHED.match(line):
                reached.setdefault((int(match[1]), keys[int(match[2]) - 1]), []).append(int(match[3]))
        return reached


class _NoVerdict(Exception):
    """TLC failed under one weakening."""

    def __init__(self, switch: int, finding: str) -> None:
        super().__init__(finding)
        self.switch = switch
        self.finding = NO_VERDICT + finding


def _write_switched(
    folder: Path, manifest: Manifest, weakenings: dict[int, Weakening], traces: dict[int, list[int]], every_state: bool
) -> None:
    """Write the spec with a switch that selects a weakening, and a trace module that tries each on its traces."""
    write_modules(module_texts(manifest.search_path), folder)
    by_module: dict[str, list[tuple[int, Weakening]]] = {}
    for number, weakening in weakenings.items():
        by_module.setdefault(weakening.module, []).append((number, weakening))
    for module, own in by_module.items():
        path = folder / f"{module}.tla"
        path.write_text(switched(read_text(path), own, SWITCH, SWITCH_MODULE), encoding="utf-8")
    (folder / f"{SWITCH_MODULE}.tla").write_text(f"---- MODULE {SWITCH_MODULE} ----\nVARIABLE {SWITCH}\n====\n")
    config = dict[str, str]()
    for keyword, body in sections(driver_of(manifest).config):
        config[keyword] = f"{config.get(keyword, '')}{body}\n"
    init, step = _init_and_next(manifest, config)
    view = config.get("VIEW", "").strip()
    trials = "".join(
        f"\n    \\/ trace \\in {{{', '.join(map(str, numbers))}}} /\\ {SWITCH} = {switch}"
        for switch, numbers in traces.items()
    )
    skipped = "FALSE" if every_state else "cursor <= Len(Traces[trace])"
    (folder / f"{MODULE}.tla").write_text(
        f"---- MODULE {MODULE} ----\nEXTENDS {manifest.trace_module}, {SWITCH_MODULE}\n"
        f"SwitchedTrials =={trials}\n"
        f"SwitchedInit == {init} /\\ SwitchedTrials\n"
        f"SwitchedNext == {step} /\\ UNCHANGED {SWITCH}\n"
        f"SwitchedReached == {skipped} \\/ PrintT(<<{SWITCH}, trace, cursor>>)\n"
        + (f"SwitchedView == <<{SWITCH}, {view}>>\n" if view else "")
        + "====\n",
        encoding="utf-8",
    )
    kept = "".join(f"{keyword}{body.rstrip()}\n" for keyword, body in config.items() if keyword not in _REPLACED)
    (folder / f"{MODULE}.cfg").write_text(
        f"{kept}INIT SwitchedInit\nNEXT SwitchedNext\nCONSTRAINT SwitchedReached\n"
        + ("VIEW SwitchedView\n" if view else ""),
        encoding="utf-8",
    )


def _init_and_next(manifest: Manifest, config: dict[str, str]) -> tuple[str, str]:
    if "INIT" in config and "NEXT" in config:
        return config["INIT"].strip(), config["NEXT"].strip()
    name = config.get("SPECIFICATION", "").strip()
    text = read_text(manifest.file(f"{manifest.trace_module}.tla"))
    found = re.search(rf"^{name}\s*==\s*(\w+)\s*/\\\s*\[\]\s*\[(\w+)\]_", text, re.MULTILINE) if name else None
    if found is None:
        raise CannotCheck(
            f"{manifest.trace_config}: name INIT and NEXT, or a SPECIFICATION that is written as "
            f"Init /\\ [][Next]_variables; it is {name or 'missing'}"
        )
    return found[1], found[2]


# -- the models -------------------------------------------------------------------------------------------------------


class ModelOracle:
    """A test of whether any bounded model detects that a condition of the spec was removed.

    The models are searched in the given order, which should be quickest first, until one is violated or has a different
    number of states than its header declares.
    """

    def __init__(self, tool: tlc.Tool, models: Sequence[BoundedModel], timeout_s: float) -> None:
        self._tool = tool
        self._models = [(model, _operators(tool, model), threading.Lock()) for model in models]
        self._timeout_s = timeout_s
        self._confirmed: set[str] = set()

    def check(self, weakening: Weakening) -> tuple[str, str]:
        """Model-check the weakened spec, and return two messages: how a model detected it, and which models timed out.

        The first message is "" if no model detected the weakening. The second is "" if one did, or if none timed out.

        Raises:
            CannotCheck: A model fails even with the unchanged spec, or the weakened spec is not valid TLA+.
        """
        undecided = []
        for model, operators, lock in self._models:
            if (weakening.module, weakening.operator) not in operators:
                continue
            with lock:
                if model.name not in self._confirmed:
                    self._confirm(model)
            noticed, out_of_time = self._weakened(model, weakening)
            if noticed:
                return f"{model.name}: {noticed}", ""
            undecided += [out_of_time] if out_of_time else []
        return "", "; ".join(undecided)

    def _confirm(self, model: BoundedModel) -> None:
        """Raise CannotCheck unless the model passes with the unchanged spec. A failing model could detect nothing."""
        outcome = self._check(model, model.module.parent)
        if outcome.violated is not None or outcome.error is not None or outcome.distinct != model.states:
            raise CannotCheck(
                f"the model {model.name} does not match its header on the unmodified spec: "
                f"{outcome.violated or outcome.error or f'{outcome.distinct} distinct states'}; see `checker model`"
            )
        self._confirmed.add(model.name)

    def _weakened(self, model: BoundedModel, weakening: Weakening) -> tuple[str, str]:
        with tempfile.TemporaryDirectory(prefix="weaken-") as scratch:
            folder = Path(scratch)
            write_modules(module_texts(model.directories), folder)
            path = folder / f"{weakening.module}.tla"
            path.write_text(weakened(read_text(path), weakening), encoding="utf-8")
            outcome = self._check(model, folder)
        promised = model.states or 0
        if outcome.violated is not None:
            return f"{outcome.violated} is violated", ""
        if outcome.distinct > promised or (outcome.finished and outcome.distinct != promised):
            more = "" if outcome.finished else " and more"
            return f"{outcome.distinct:,} states{more}, not {promised:,}", ""
        if outcome.timed_out:
            return "", f"{model.name}: {self._timeout_s:g} s were not enough"
        if outcome.error is None:
            return "", ""
        if not outcome.behaviour:
            raise CannotCheck(f"{weakening.name}: not a valid spec: {outcome.error}")
        return NO_VERDICT + outcome.error.partition("\n")[0], ""

    def _check(self, model: BoundedModel, folder: Path) -> tlc.TlcResult:
        return tlc.run(
            self._tool,
            folder / model.module.name,
            model.config,
            heap_mb=HEAP_MB,
            is_short=model.is_short,
            libraries=model.directories,
            timeout_s=self._timeout_s,
        )


def _operators(tool: tlc.Tool, model: BoundedModel) -> set[tuple[str, str]]:
    """Return the definitions that a model's SPECIFICATION or NEXT uses, each as (module, name)."""
    source = tla_source.read(tool.parser, model.directories, model.module.stem)
    config = sections(read_text(model.config))
    names = [body.strip() for keyword, body in config if keyword in ("SPECIFICATION", "NEXT")]
    return {(source.definitions[name].module, name) for name in source.used_by(names)}


# -- checking ----------------------------------------------------------------------------------------------------------


def weaken(
    manifest: Manifest,
    run: Path,
    only: Sequence[str] = (),
    *,
    jobs: int = 1,
    model_states_max: int = MODEL_STATES_MAX,
) -> WeakeningReport:
    """Try each weakened spec on a run's valid and corrupted traces and, if they notice nothing, on the models.

    Args:
        only: Texts of which a weakening's name must contain one. If there are none, all weakenings are tried.
        jobs: The number of TLCs that run at once.

    Raises:
        CannotCheck: The manifest has no hand-written trace module, or the unchanged spec fails.
    """
    tool = tlc.locate()
    with tempfile.TemporaryDirectory(prefix="weaken-") as scratch, ThreadPoolExecutor(jobs) as pool:
        spec = _snapshot(manifest, Path(scratch))
        chosen = [one for one in weakenings(spec) if not only or any(text in one.name for text in only)]
        every = find_models(spec.name, spec.modules) if any(spec.modules.glob("*MC.*.cfg")) else []
        models = ModelOracle(tool, [each for each in every if (each.states or 0) <= model_states_max], TIMEOUT_S)

        def result(one: Weakening, finding: str) -> WeakeningResult:
            return WeakeningResult(one.name, finding, *(("", "") if finding else models.check(one)))

        results = list(pool.map(result, chosen, Corpus(tool, spec, run, TIMEOUT_S).check(chosen, pool)))
    return _report(results, chosen, read_survivors(manifest.path.parent / "survivors.toml"), whole=not only)


def _snapshot(manifest: Manifest, folder: Path) -> Manifest:
    """Return a manifest that uses copies of its modules in `folder`, so that edits do not affect a long run."""
    write_modules(module_texts((*manifest.search_path, *module_folders(manifest.modules))), folder)
    for config in manifest.modules.rglob("*.cfg"):
        shutil.copy(config, folder)
    return replace(manifest, modules=folder)


def _report(
    results: Sequence[WeakeningResult], tried: Sequence[Weakening], survivors: Iterable[Survivor], *, whole: bool
) -> WeakeningReport:
    """Return a report that compares the results of weakening a spec with the explanations in survivors.toml.

    Each undetected weakening must have an explanation, and no detected one may have any. Set `whole` if all weakenings
    were tried. Each explanation must then match a weakening, and at least KILLED_SHARE_MIN of the weakenings must have
    been detected.
    """
    problems = []
    explained: set[str] = set()
    for survivor in survivors:
        names = [weakening.name for weakening in tried if survivor.is_of(weakening)]
        explained.update(names)
        if not names and whole:
            problems.append(
                f"survivors.toml: there is no condition {survivor.part!r} in {survivor.operator}: remove it"
            )
    for one in results:
        if one.killed and one.name in explained:
            problems.append(
                f"{one.name}: explained as a survivor, but {one.corpus or one.models}: remove the explanation"
            )
        elif not one.killed and one.name not in explained:
            late = f" (in time: {one.undecided})" if one.undecided else ""
            problems.append(f"{one.name}: nothing notices{late}: add a trace or a model that does, or explain it")
    killed = sum(one.killed for one in results)
    if whole and killed < KILLED_SHARE_MIN * len(results):
        problems.append(f"only {killed} of {len(results)} are noticed; it must be {KILLED_SHARE_MIN:.0%}")
    return WeakeningReport(list(results), problems)
