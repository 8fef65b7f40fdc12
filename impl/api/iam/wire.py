"""The query protocol: parameters of a form, and results as XML or, for scripts and the console, as JSON. Pure."""

import re
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from itertools import count, takewhile
from typing import Final
from urllib.parse import parse_qsl, quote

import msgspec

from impl.access.iam.errors import ValidationError
from impl.api.s3.wire import xml
from impl.api.s3.wire.text import xml_text

IamResult = Mapping[str, object]
"""A structure of AWS's service model. Members that are None are left out."""

PARAMETERS_MAX: Final = 1000
_NAMESPACES: Final = {
    "iam": "https://iam.amazonaws.com/doc/2010-05-08/",
    "sts": "https://sts.amazonaws.com/doc/2011-06-15/",
}
_URL_ENCODED: Final = frozenset({"AssumeRolePolicyDocument", "Document", "PolicyDocument"})
_MAPS: Final = frozenset({"SummaryMap"})
_NAME: Final = "[A-Za-z0-9_+=,.@-]"
_DOCUMENTS: Final = "AssumeRolePolicyDocument PolicyDocument Policy PolicyInputList PermissionsBoundaryPolicyInputList"
_FORMS: Final = {
    name: form
    for names, form in {
        "UserName NewUserName RoleName": _NAME + "{1,64}",
        "GroupName NewGroupName PolicyName": _NAME + "{1,128}",
        "RoleSessionName SourceIdentity": _NAME + "{2,64}",
        "Name": _NAME + "{2,32}",
        "TenantName Tenant": "[a-z][a-z0-9-]{1,62}",
        "Path NewPath": "/|/[!-~]{1,510}/",
        "Key TagKeys TransitiveTagKeys": r"[\w .:/=+@-]{1,128}",
        "Value": r"[\w .:/=+@-]{0,256}",
        "Description": r"[\t\n\r -~\xa1-\xff]{0,1000}",
        "Status": "Active|Inactive",
        "Scope": "All|AWS|Local",
        "EntityFilter Filter": "User|Role|Group|LocalManagedPolicy|AWSManagedPolicy",
        "PolicyUsageFilter": "PermissionsPolicy|PermissionsBoundary",
        "AcceptGrants OnlyAttached SetAsDefault": "true|false",
        "ThumbprintList": "[0-9A-Fa-f]{40}",
        "ClientID ClientIDList Url": "[!-~]{1,255}",
        "ActionNames": "[!-~]{3,128}",
        "AssignmentStatus": "Assigned|Unassigned|Any",
        "ContextKeyType": "(string|numeric|boolean|ip|binary|date)(List)?",
        "ContextKeyValues": ".{0,2048}",
        f"{_DOCUMENTS} ResourcePolicy WebIdentityToken": "(?s).{1,20480}",
    }.items()
    for name in names.split()
}
"""What each parameter must look like, as in AWS's service model."""
_ANY_OTHER: Final = ".{1,2048}"


class Parameters:
    """The parameters of a call. Each method raises ValidationError for one that is missing or malformed."""

    def __init__(self, given: Mapping[str, str]) -> None:
        self._given = given
        self._read = {"Version"}

    @classmethod
    def parse(cls, query: str, body: bytes) -> "Parameters":
        """The parameters in the URL and in the body, without those of a presigned URL's signature."""
        try:
            form = f"{query}&{body.decode()}"
            pairs = parse_qsl(form, keep_blank_values=True, errors="strict", max_num_fields=PARAMETERS_MAX)
        except ValueError:
            raise ValidationError(f"The request must be a form in UTF-8 with up to {PARAMETERS_MAX} fields.") from None
        if len(dict(pairs)) < len(pairs):
            raise ValidationError("A parameter is given twice; give it once.")
        return cls({name: value for name, value in pairs if not name.startswith("X-Amz-")})

    def shown(self, endings: tuple[str, ...]) -> str:
        """The parameters with these suffixes, for a log. They do not count as read."""
        return " ".join(f"{name}={value[:200]}" for name, value in self._given.items() if name.endswith(endings))

    def text(self, name: str, default: str | None = None) -> str:
        """A parameter; without a `default` it is required."""
        self._read.add(name)
        if name not in self._given:
            if default is None:
                raise ValidationError(f"The parameter {name} is required.")
            return default
        return checked(name, self._given[name])

    def number(self, name: str, default: int, low: int, high: int) -> int:
        """A whole number between `low` and `high`."""
        text = self.text(name, str(default))
        if not re.fullmatch("[0-9]{1,9}", text) or not low <= int(text) <= high:
            raise ValidationError(f"The value {text[:64]!r} of {name} must be between {low} and {high}.")
        return int(text)

    def flag(self, name: str) -> bool:
        """A Boolean that is false by default."""
        return self.text(name, "false") == "true"

    def members(self, name: str, field: str = "") -> Iterator[str]:
        """The parameter names of a list's members; for structures, `field` is one that each of them has."""
        if self._given.get(name) == "":  # how SDKs send an empty list
            self._read.add(name)
        return takewhile(lambda member: member + field in self._given, (f"{name}.member.{at}" for at in count(1)))

    def texts(self, name: str, field: str = "") -> tuple[str, ...]:
        """A list of strings, or one `field` (with its leading dot) of a list of structures."""
        return tuple(self.text(member + field) for member in self.members(name, field))

    def refuse_unread(self) -> None:
        """No parameter is accepted and ignored, since it may be a restriction."""
        if unread := sorted(self._given.keys() - self._read):
            raise ValidationError(f"The parameter {unread[0][:80]} is not offered for this action; nothing was done.")


def checked(name: str, value: str) -> str:
    """The value, if a parameter of this name may have it. Raises ValidationError."""
    form = _FORMS.get(re.sub(r"\.member\.\d+$", "", name).rpartition(".")[2], _ANY_OTHER)
    if not re.fullmatch(form, value):
        raise ValidationError(f"The value {value[:64]!r} of {name} must match the pattern {form}")
    return value


def date(at_s: int) -> str:
    """Seconds since the epoch as `2009-10-12T17:50:30Z`."""
    return f"{datetime.fromtimestamp(at_s, UTC):%Y-%m-%dT%H:%M:%SZ}"


def as_xml(service: str, root: str, result: IamResult) -> bytes:
    """A whole response."""
    return xml.document_of(root, _content(root, result), _NAMESPACES[service])


def as_json(result: IamResult) -> bytes:
    """A result in the shape that boto3 gives it, but with policies as text."""
    return msgspec.json.encode(_present(result))


def _content(name: str, value: object) -> str:
    if isinstance(value, Mapping) and name in _MAPS:
        return "".join(f"<entry><key>{key}</key><value>{one}</value></entry>" for key, one in value.items())
    if isinstance(value, Mapping):
        return "".join(f"<{key}>{_content(key, one)}</{key}>" for key, one in value.items() if one is not None)
    if isinstance(value, list | tuple):
        return "".join(f"<member>{_content(name, one)}</member>" for one in value)
    if isinstance(value, str):
        return quote(value, safe="") if name in _URL_ENCODED else xml_text(value)
    return str(value).lower()


def _present(value: object) -> object:
    if isinstance(value, Mapping):
        return {key: _present(one) for key, one in value.items() if one is not None}
    return [_present(one) for one in value] if isinstance(value, list | tuple) else value
