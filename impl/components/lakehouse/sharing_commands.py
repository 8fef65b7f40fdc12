"""The `amberio sharing` commands, with which a data provider manages the shares and recipients of Delta Sharing."""

from typing import Annotated, Final

import typer

from impl.cli.declarations import command, group, parse_duration, subgroup
from impl.cli.output import moment, print_json, table
from impl.cli.session import Session
from impl.components.lakehouse.catalog_commands import levels_of

SHARES: Final = "/delta-sharing/shares"
RECIPIENTS: Final = "/delta-sharing/recipients"
app = group("Delta Sharing: shares and their recipients.")
shares_app = subgroup(app, "shares", "Sets of tables that recipients may read.")
recipients_app = subgroup(app, "recipients", "Who may read shares, with which token.")

ShareName = Annotated[str, typer.Argument(help="The share's name.")]
RecipientName = Annotated[str, typer.Argument(help="The recipient's name.")]
SharedName = Annotated[str, typer.Argument(metavar="SCHEMA.TABLE", help="The name that recipients see.")]
Shares = Annotated[list[str] | None, typer.Option("--share", metavar="NAME", help="Let the recipient read this share.")]
Networks = Annotated[
    list[str] | None, typer.Option("--network", metavar="CIDR", help="Admit the recipient only from this network.")
]
Lifetime = Annotated[str, typer.Option(metavar="DURATION", help="Let the token expire after this time.")]


@command(shares_app, "sharing shares list")
def list_shares(session: Session) -> None:
    """List the shares and their tables."""
    found, fields = session.admin("GET", SHARES), ("schema", "name", "source", "history")
    rows = [(share["name"], *map(each.get, fields)) for share in found for each in share["tables"] or [{}]]
    session.show(found, table(("share", *fields), rows))


@command(shares_app, "sharing shares create partners")
def create_share(session: Session, name: ShareName) -> None:
    """Create an empty share."""
    session.show(session.admin("POST", SHARES, name=name), f"created {name}")


@command(shares_app, "sharing shares delete partners")
def delete_share(session: Session, name: ShareName) -> None:
    """Delete a share, but not its tables."""
    session.show(session.admin("DELETE", f"{SHARES}/{name}"), f"deleted {name}")


@command(
    shares_app,
    "sharing shares add partners sales.orders lake.sales.orders",
    "sharing shares add partners web.clicks s3://lake/clicks",
)
def add(
    session: Session,
    share: ShareName,
    name: SharedName,
    source: Annotated[
        str, typer.Argument(help="The table to share: WAREHOUSE.NAMESPACE.TABLE, or s3://BUCKET/PREFIX.")
    ],
    history: Annotated[bool, typer.Option("--history", help="Also share earlier versions and changes.")] = False,
) -> None:
    """Share an Iceberg table by its name, or a Delta table by its URL, for as long as your key may read it."""
    (schema, _, shown), origin = name.partition("."), source if "://" in source else levels_of(source)
    done = session.admin("POST", f"{SHARES}/{share}/tables", schema=schema, name=shown, source=origin, history=history)
    session.show(done, f"{source} is shared as {share}.{name}")


@command(shares_app, "sharing shares remove partners sales.orders")
def remove(session: Session, share: ShareName, name: SharedName) -> None:
    """Stop sharing a table."""
    schema, _, shown = name.partition(".")
    session.show(session.admin("DELETE", f"{SHARES}/{share}/schemas/{schema}/tables/{shown}"), f"removed {name}")


@command(recipients_app, "sharing recipients list")
def list_recipients(session: Session) -> None:
    """List the recipients."""
    found = session.admin("GET", RECIPIENTS)
    rows = [
        (one["name"], ", ".join(one["shares"]), ", ".join(one["networks"]) or "any", moment(one["expires_ms"]))
        for one in found
    ]
    session.show(found, table(("recipient", "shares", "networks", "expires"), rows))


@command(recipients_app, "sharing recipients create acme --share partners --lifetime 30d")
def create(
    session: Session, name: RecipientName, shares: Shares = None, networks: Networks = None, lifetime: Lifetime = "90d"
) -> None:
    """Create a recipient, and print its profile file. The token in it is never shown again."""
    lifetime_s = parse_duration(lifetime)
    print_json(session.admin("POST", RECIPIENTS, name=name, shares=shares, networks=networks, lifetime_s=lifetime_s))


@command(recipients_app, "sharing recipients update acme --share partners --network 192.0.2.0/24")
def update(session: Session, name: RecipientName, shares: Shares = None, networks: Networks = None) -> None:
    """Replace a recipient's shares, its networks, or both."""
    session.show(session.admin("PUT", f"{RECIPIENTS}/{name}", shares=shares, networks=networks), f"updated {name}")


@command(recipients_app, "sharing recipients rotate acme --grace 2d")
def rotate(
    session: Session,
    name: RecipientName,
    lifetime: Lifetime = "90d",
    grace: Annotated[str, typer.Option(metavar="DURATION", help="Keep the old token valid for this time.")] = "0s",
) -> None:
    """Give a recipient a new token, and print its profile file."""
    times = {"lifetime_s": parse_duration(lifetime), "grace_s": parse_duration(grace)}
    print_json(session.admin("POST", f"{RECIPIENTS}/{name}/rotate", **times))


@command(recipients_app, "sharing recipients delete acme")
def delete(session: Session, name: RecipientName) -> None:
    """Delete a recipient. Its token and its URLs stop working immediately."""
    session.show(session.admin("DELETE", f"{RECIPIENTS}/{name}"), f"deleted {name}")
