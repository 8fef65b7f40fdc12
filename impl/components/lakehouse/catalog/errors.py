"""Errors as the Iceberg REST specification defines them: clients read the status, people the type and message."""

from typing import ClassVar

from impl.base.errors import AmberioError


class CatalogError(AmberioError):
    """The request is not valid."""

    type: ClassVar[str] = "BadRequestException"
    code, status = "BadRequest", 400
    remedy = "Correct what the message names."


class IllegalArgument(CatalogError):
    """A version of a view is not valid."""

    type, code, status = "IllegalArgumentException", "IllegalArgument", 400
    remedy = "Correct what the message names."


class NotAuthorized(CatalogError):
    """The credentials are wrong, revoked or expired."""

    type, code, status = "NotAuthorizedException", "NotAuthorized", 401
    remedy = "Get a new token, or check the key and the clock."


class NoSuchWarehouse(CatalogError):
    """There is no bucket of this name."""

    type, code, status = "NoSuchWarehouseException", "NoSuchWarehouse", 404
    remedy = "Check the client's `warehouse`, or create the bucket."


class NoSuchNamespace(CatalogError):
    """There is no such namespace."""

    type, code, status = "NoSuchNamespaceException", "NoSuchNamespace", 404
    remedy = "Check the name, or create the namespace."


class NoSuchTable(CatalogError):
    """There is no such table."""

    type, code, status = "NoSuchTableException", "NoSuchTable", 404
    remedy = "Check the name, or create the table."


class NoSuchView(CatalogError):
    """There is no such view."""

    type, code, status = "NoSuchViewException", "NoSuchView", 404
    remedy = "Check the name, or create the view."


class NoSuchFile(CatalogError):
    """A file of the table, or a data filter, does not exist."""

    type, code, status = "NotFoundException", "NoSuchFile", 404
    remedy = "Check the name. If metadata was deleted, register an earlier file with `overwrite`."


class AlreadyExists(CatalogError):
    """There is a table or namespace of this name already."""

    type, code, status = "AlreadyExistsException", "AlreadyExists", 409
    remedy = "Choose another name."


class NamespaceNotEmpty(CatalogError):
    """The namespace has tables, or other namespaces below it."""

    type, code, status = "NamespaceNotEmptyException", "NamespaceNotEmpty", 409
    remedy = "Drop its tables, and the namespaces below it, first."


class CommitFailed(CatalogError):
    """A requirement of the commit no longer holds; nothing was changed."""

    type, code, status = "CommitFailedException", "CommitFailed", 409
    remedy = "Load the table again, then retry the commit; clients do so by themselves."


class Unprocessable(CatalogError):
    """A property would be both set and removed."""

    type, code, status = "UnprocessableEntityException", "Unprocessable", 422
    remedy = "Name it only once."


class Forbidden(CatalogError):
    """A policy, a data filter or a quota does not allow this."""

    type, code, status = "ForbiddenException", "Forbidden", 403
    remedy = "Ask the owner of the warehouse ([access to tables](../use/tables.md#roles-and-policies))."


class NotInstalled(CatalogError):
    """The server lacks a package that the catalog needs."""

    type, code, status = "UnsupportedOperationException", "NotInstalled", 501
    remedy = "Install the package on the server: `pip install 'amberio[iceberg]'`."
