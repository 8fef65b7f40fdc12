"""Completes the configuration of a recovered site with the lost site's settings. This module writes no files."""

import json
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from impl.base.errors import ConfigError
from impl.config.settings import Settings
from impl.config.source import Errors, Source
from impl.config.yaml_reader import BadYaml, read_yaml
from impl.origin.definition.configured import default_origin
from impl.origin.definition.origin import Location
from impl.server.components import SETTINGS_SECTIONS, refuse_missing_components
from impl.server.config_file import examine, settings_of

Sections = dict[str, Any]

FOR_CLIENTS: Final = (
    "s3",
    "access",
    "native",
    *(kind.KEY for kind in SETTINGS_SECTIONS if kind.IS_FOR_CLIENTS),
    "encryption",
    "recovery",
)
"""The configuration sections that define how a site behaves for clients, independently of its machines."""


def data_sections(saved: Sections, own: Settings, archive: Location | None) -> Sections:
    """Return the sections, such as `archive`, `init_scan` and `log`, that a new site lacks to reach the old data.

    Args:
        saved: The lost site's configuration.
        own: The new site's settings.
        archive: The location of the lost site's default origin, or None if the recovery is from another origin.

    Raises:
        ConfigError: The new settings would hide data, or the lost site used a component that is not installed.
    """
    errors = Errors("the saved configuration")
    refuse_missing_components(Source(saved, errors))
    errors.raise_any()
    lost, added = examine(saved, os.environ, "the saved configuration")[0], Sections()
    if lost.archive.kind != "none" and own.archive.kind == "none":
        added["archive"] = _archive(saved["archive"], archive)
    elif archive is not None and not is_default_origin(archive, own):
        raise ConfigError("this origin was the lost site's `archive`, but that section names another; leave it out")
    if lost.init_scan.enabled and not own.init_scan.enabled:
        added["init_scan"] = {"enabled": True}
    for section in lost.of_components():
        if inherited := section.inherited(saved, own):
            added[section.KEY] = inherited
    return added


def is_default_origin(place: Location, settings: Settings) -> bool:
    """Return whether the section `archive` names this place."""
    if (origin := default_origin(settings)) is None:
        return False
    own = origin.location
    if place.directory:
        return bool(own.directory) and Path(own.directory).resolve() == Path(place.directory).resolve()
    return own.bucket == place.bucket and own.prefix.rstrip("/") == place.prefix.rstrip("/")


def client_sections(saved: Sections, own: Mapping[str, Any]) -> tuple[Sections, list[str]]:
    """Merge the lost site's client-facing settings (`saved`) into the new site's (`own`), which take precedence.

    Returns:
        The merged sections of FOR_CLIENTS, and the keys of saved settings that were left out because they are invalid
        on this machine.
    """
    sections, left_out = Sections(), []
    for name in FOR_CLIENTS:
        for key, value in (saved.get(name) or {}).items():
            wanted = sections | {name: {key: value} | sections.get(name, own.get(name, {}))}
            try:
                settings_of({**own, **wanted}, os.environ, "")
                sections = wanted
            except ConfigError:
                left_out.append(f"{name}.{key}")
    return sections, left_out


def with_sections(text: str, sections: Sections) -> str:
    """Return the text of a YAML configuration with the given top-level sections added or replaced.

    Comments in other sections are preserved, unless an unusual layout requires rewriting the whole file.
    """
    tree = read_yaml(text)
    assert isinstance(tree, dict)
    for name in sections:
        text = re.sub(rf"^{name}:.*(?:\n[ \t].*)*\n?", "", text, flags=re.MULTILINE)
    edited = "\n".join((text.rstrip("\n"), *lines_of(sections), ""))
    with suppress(BadYaml):
        if read_yaml(edited) == tree | sections:
            return edited
    return "\n".join((*lines_of(tree | sections), ""))


def lines_of(sections: Sections) -> list[str]:
    """Format each configuration section as one line of YAML."""
    return [f"{name}: {json.dumps(value, ensure_ascii=False)}" for name, value in sections.items()]


def _archive(saved: Sections, place: Location | None) -> Sections:
    """Return the lost site's `archive` section without credentials, and pointed at `place` if that is given.

    The nodes find the credentials in their environment.
    """
    if place is not None and place.directory:
        return saved | {"directory": {"path": place.directory}}
    s3 = {name: value for name, value in (saved.get("s3") or {}).items() if name != "credentials"}
    if place is None:
        return saved | ({"s3": s3} if s3 else {})
    s3.pop("key_prefix", None)
    s3 |= {"bucket": place.bucket, "region": place.region, "endpoint": place.endpoint_url}
    s3["allow_http"] = (place.endpoint_url or "").startswith("http://")
    return saved | {"s3": s3, "key_prefix": place.prefix}
