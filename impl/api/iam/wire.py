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
from impl.base.text_limits import TEXT_CHARS_MAX

IamResult = Mapping[str, object]
"""A response structure of AWS's service model, by member name. Members that are None are not sent."""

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
"""The regular expression that each parameter's value must match, by name, as in AWS's service model."""
_ANY_OTHER: Final = ".{1,2048}"


class Parameters:
    """The form parameters of an IAM or STS call, with a record of which ones have been read.

    The methods that read a value raise `ValidationError` if it is malformed, or if it is required and missing.
    """

    def __init__(self, given: Mapping[str, str]) -> None:
        self._given = given
        self._read = {"Version"}

    @classmethod
    def parse(cls, query: str, body: bytes) -> "Parameters":
        """Parse the parameters in a query string and a form body, omitting the `X-Amz-` ones of a presigned URL.

        Raises:
            ValidationError: The form is not UTF-8, has too many fields or too long a field, or repeats a parameter.
        """
        try:
            form = f"{query}&{body.decode()}"
            pairs = parse_qsl(form, keep_blank_values=True, errors="strict", max_num_fields=PARAMETERS_MAX)
        except ValueError:
            raise ValidationError(f"The request must be a form in UTF-8 with up to {PARAMETERS_MAX} fields.") from None
        if any(len(text) > TEXT_CHARS_MAX for pair in pairs for text in pair):
            raise ValidationError(f"A parameter has more than {TEXT_CHARS_MAX} characters; shorten it.")
        if len(dict(pairs)) < len(pairs):
            raise ValidationError("A parameter is given twice; give it once.")
        return cls({name: value for name, value in pairs if not name.startswith("X-Amz-")})

    def shown(self, endings: tuple[str, ...]) -> str:
        """Return "name=value" text for a log, for the parameters whose names have one of these endings.

        The parameters are not marked as read.
        """
        return " ".join(f"{name}={value[:200]}" for name, value in self._given.items() if name.endswith(endings))

    def text(self, name: str, default: str | None = None) -> str:
        """Return the value of a parameter, or `default` if it is absent.

        Raises:
            ValidationError: The value is malformed, or it is absent and `default` is None.
        """
        self._read.add(name)
        if name not in self._given:
            if default is None:
                raise ValidationError(f"The parameter {name} is required.")
            return default
        return checked(name, self._given[name])

    def number(self, name: str, default: int, low: int, high: int) -> int:
        """Return an integer parameter, or `default`. Raise `ValidationError` unless it is from `low` to `high`."""
        text = self.text(name, str(default))
        if not re.fullmatch("[0-9]{1,9}", text) or not low <= int(text) <= high:
            raise ValidationError(f"The value {text[:64]!r} of {name} must be between {low} and {high}.")
        return int(text)

    def flag(self, name: str) -> bool:
        """Return whether a Boolean parameter is "true". An absent parameter is false."""
        return self.text(name, "false") == "true"

    def members(self, name: str, field: str = "") -> Iterator[str]:
        """Yield the parameter names of a list's members: "NAME.member.1", "NAME.member.2" and so on.

        For a list of structures, `field` must be a field that every member has, with its leading dot, such as ".Key".
        """
        if self._given.get(name) == "":  # how SDKs send an empty list
            self._read.add(name)
        return takewhile(lambda member: member + field in self._given, (f"{name}.member.{at}" for at in count(1)))

    def texts(self, name: str, field: str = "") -> tuple[str, ...]:
        """Return the values of a list parameter, or () if it is absent.

        For a list of structures, `field` selects the field to return, with its leading dot, such as ".arn".
        """
        return tuple(self.text(member + field) for member in self.members(name, field))

    def refuse_unread(self) -> None:
        """Raise `ValidationError` if any parameter has not been read.

        A parameter is never silently ignored, because the client may intend it as a restriction.
        """
        if unread := sorted(self._given.keys() - self._read):
            raise ValidationError(f"The parameter {unread[0][:80]} is not offered for this action; nothing was done.")


def checked(name: str, value: str) -> str:
    """Return `value` unchanged if it is well-formed for the parameter `name`, or raise `ValidationError`."""
    form = _FORMS.get(re.sub(r"\.member\.\d+$", "", name).rpartition(".")[2], _ANY_OTHER)
    if not re.fullmatch(form, value):
        raise ValidationError(f"The value {value[:64]!r} of {name} must match the pattern {form}")
    return value


def date(at_s: int) -> str:
    """Format seconds since 1970 as a UTC time such as `2009-10-12T17:50:30Z`."""
    return f"{datetime.fromtimestamp(at_s, UTC):%Y-%m-%dT%H:%M:%SZ}"


def as_xml(service: str, root: str, result: IamResult) -> bytes:
    """Encode a response as an XML document with the element `root`, in the namespace of "iam" or "sts"."""
    return xml.document_of(root, _content(root, result), _NAMESPACES[service])


def as_json(result: IamResult) -> bytes:
    """Encode a result as JSON in the shape that boto3 returns, except that policy documents remain text."""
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
