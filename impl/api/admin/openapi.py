"""Pure functions that build the admin API's OpenAPI 3.1 document from the declarations of its operations."""

import inspect
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from impl.api.admin.endpoints import PREFIX, Endpoint
from impl.api.http.exchange import ErrorBody, Response

Schema = dict[str, Any]

_SECURITY: Final = {
    "sigv4": {
        "type": "apiKey",
        "in": "header",
        "name": "Authorization",
        "description": "AWS Signature Version 4, for the service s3 and the cluster's region.",
    },
    "bearer": {"type": "http", "scheme": "bearer", "description": "The token of a key in the keys file."},
}


def document(endpoints: Sequence[Endpoint]) -> dict[str, Any]:
    """Return the OpenAPI 3.1 document of the endpoints, ready to be encoded as JSON."""
    named = (each.types.get(name, Response) for each in endpoints for name in ("params", "return"))
    types = [kind for kind in dict.fromkeys((ErrorBody, *named)) if kind is not Response]
    references, components = msgspec.json.schema_components(types, ref_template="#/components/schemas/{name}")
    schemas = dict(zip(types, references, strict=True))
    paths: dict[str, dict[str, Schema]] = {}
    for each in endpoints:
        operation = _operation(each, schemas)
        if "params" in each.types:
            operation |= _inputs(each, components[schemas[each.types["params"]]["$ref"].rpartition("/")[2]])
        paths.setdefault(PREFIX + each.path, {})[each.method.lower()] = operation
    return {
        "openapi": "3.1.0",
        "info": {"title": "Amberio admin API", "version": "1"},
        "security": [{name: []} for name in _SECURITY],
        "paths": paths,
        "components": {"schemas": components, "securitySchemes": _SECURITY},
    }


def summary(each: Endpoint) -> str:
    """Return the first paragraph of an operation's docstring, joined into one line."""
    return " ".join((inspect.getdoc(each.function) or "").partition("\n\n")[0].split())


def _operation(each: Endpoint, schemas: Mapping[object, Schema]) -> Schema:
    result = schemas.get(each.types["return"])
    return {
        "operationId": each.name,
        "summary": summary(each),
        "description": inspect.getdoc(each.function),
        "x-policy-actions": list(each.needs),
        "responses": {
            "200": {"description": "Done."} | ({"content": {"*/*": {}}} if result is None else _json(result)),
            "default": {"description": "An error."} | _json(schemas[ErrorBody]),
        },
    }


def _inputs(each: Endpoint, params: Schema) -> Schema:
    """Return the OpenAPI "parameters" and "requestBody" of an operation, given the schema of its input.

    Fields that are not in the URL path go into the body for PUT and POST, and into the query for other methods.
    """
    others = dict(params["properties"])
    required = [name for name in params["required"] if name not in each.parameters]
    in_path = [{"name": name, "in": "path", "required": True, "schema": others.pop(name)} for name in each.parameters]
    if each.method in ("PUT", "POST"):
        body = {"type": "object", "properties": others, "required": required}
        return {"parameters": in_path, "requestBody": _json(body)}
    in_query = [{"name": name, "in": "query", "required": name in required, "schema": others[name]} for name in others]
    return {"parameters": in_path + in_query}


def _json(schema: Schema) -> Schema:
    return {"content": {"application/json": {"schema": schema}}}
