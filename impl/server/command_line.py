"""The entry point of `amberio` (`python -m impl.server`), and the commands that run a node.

This module parses arguments and sets exit codes. main.py runs the node.
"""

import os
import pkgutil
import platform
import sys
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Annotated, Final, Literal

import typer
from typer.core import TyperCommand, TyperGroup

from impl.base.errors import AmberioError
from impl.cli.help import PlainGroup
from impl.cli.program import (
    COMMANDS,
    DATA,
    NODE_EXIT_CODES,
    PROGRAM,
    RUN,
    Command,
    Config,
    Host,
    HttpWorkers,
    LocalNode,
    NodeCount,
    Port,
    epilog,
    warn,
)
from impl.config.tls import PeerTlsSettings
from impl.host.event_loop import run
from impl.host.private_files import PRIVATE_UMASK
from impl.host.release import release
from impl.node.startup.opening import accept_copies, accept_settings, initialise
from impl.server.components import COMPONENTS
from impl.server.config_file import load
from impl.server.configuration import from_file
from impl.server.main import node_environment, serve

JOIN_WAIT_S: Final = 30.0
HELP: Final = ("-h", "--help")
VERSION: Final = "--version"
COMPLETION: Final = ("--install-completion", "--show-completion")
LINUX_ONLY: Final = ("start", "join", "quickstart", "cache", "recover")
"""The commands that run a node. Elsewhere than on Linux, `fsync` may return before the data is durable."""

ABOUT: Final = """Run a node of an Amberio cluster, or administer a running cluster.

Without a command, the options are those of start. Administrative commands
find their key as the AWS CLI does, and the cluster in AMBERIO_ENDPOINT.
"""

app = typer.Typer(
    cls=PlainGroup,
    rich_markup_mode=None,
    help=ABOUT,
    epilog=epilog(
        ["cache s3://photos --size 100G", "quickstart ./data", "--config config.yaml --node n1"], NODE_EXIT_CODES
    ),
    no_args_is_help=True,
    context_settings={"help_option_names": HELP, "obj": load},
)

NodeId = Annotated[str, typer.Option(metavar="ID", help="Run the member of the cluster that has this id.")]
NoMigrate = Annotated[bool, typer.Option("--no-migrate", help="Refuse data of an older format; do not migrate it.")]
HttpServer = Annotated[
    Literal["httptools", "tornado"],
    typer.Option(metavar="NAME", help="Serve HTTP with httptools, which is faster, or with tornado."),
]


def main(arguments: Sequence[str] | None = None) -> int:
    """Run `amberio` with these arguments, or with those of the process, and return the exit code."""
    os.umask(PRIVATE_UMASK)
    given = with_command(sys.argv[1:] if arguments is None else arguments)
    if given and given[0] in LINUX_ONLY and platform.system() != "Linux" and not set(HELP) & set(given):
        warn(f"a node needs Linux, but this is {platform.system()}; run it in a container or a virtual machine")
        return 2
    try:
        commands(*given[:1]).main(given, "amberio" if Path(sys.argv[0]).name == "amberio" else PROGRAM)
    except AmberioError as error:
        warn(*str(error).split("\n"))
        return 2
    except SystemExit as ended:
        return int(ended.code or 0)
    except Exception:
        if given and given[0] in LINUX_ONLY:
            raise  # exit code 1: the node has failed, and its supervisor should restart it
        traceback.print_exc()
        return 2  # 1 would be a negative result
    return 0


def commands(called: str = "") -> TyperGroup:
    """Return the tree of `amberio`'s commands.

    If `called` names a command, the modules of the other commands are not imported, so that a node starts quickly.
    """
    found = typer.main.get_command(app)
    assert isinstance(found, TyperGroup)
    of_components = {name: location for component in COMPONENTS for name, location in component.commands}
    headings = (*COMMANDS.items(), (DATA, of_components))
    is_known = called in found.commands or any(called in names for _, names in headings)
    for heading, apps in headings:
        for words, location in apps.items():
            group, _, name = words.rpartition(" ")
            if (group or name) == called or not is_known:
                command = typer.main.get_command(pkgutil.resolve_name(f"impl.{location}"))
                parent = found.commands[group] if group else found
                assert isinstance(command, TyperCommand | TyperGroup) and isinstance(parent, TyperGroup)
                command.name, command.rich_help_panel = name, None if group else heading
                parent.add_command(command)
    return found


def with_command(arguments: Sequence[str]) -> list[str]:
    """Return the arguments, with `start` inserted if they begin with an option of that implied command.

    The options for help, version and shell completion need no command, and are left as they are. The command `server`
    is another name for `start`, and is replaced by it.
    """
    if arguments and arguments[0] == "server":
        return ["start", *arguments[1:]]
    is_implied = bool(arguments) and arguments[0].startswith("-") and arguments[0] not in (*HELP, *COMPLETION, VERSION)
    return ["start", *arguments] if is_implied else list(arguments)


def _command(*examples: str) -> Callable[[Callable[..., None]], Callable[..., None]]:
    ending = epilog(examples, NODE_EXIT_CODES)
    return lambda function: app.command(cls=Command, epilog=ending, rich_help_panel=RUN)(function)


def _show_version(is_wanted: bool) -> None:
    if is_wanted:
        print(f"amberio {release()}")
        raise typer.Exit


@app.callback()
def _options(
    _: Annotated[bool, typer.Option(VERSION, callback=_show_version, help="Show the version and exit.")] = False,
) -> None:
    """Declare the options that need no command."""


@_command("quickstart", "quickstart /srv/try --nodes 3")
def quickstart(
    directory: Annotated[
        Path, typer.Argument(metavar="DIR", help="Keep data, keys and logs in this directory.")
    ] = Path("amberio-data"),
    nodes: NodeCount = None,
    host: Host = None,
    port: Port = None,
    workers: HttpWorkers = None,
    trace: Annotated[
        bool, typer.Option("--trace", help="Write traces for `amberio verify`. The traces grow without limit.")
    ] = False,
) -> None:
    """Try the server, without writing a configuration.

    The first start writes DIR/config.yaml and DIR/keys.yaml, readable only by you, and later starts use them. They are
    ordinary files: edit them, or run the nodes with start. To serve other machines, use --host 0.0.0.0.
    """
    # imported late: a plain start needs no HTTP client
    from impl.server.quickstart import QuickstartOptions, greeting, prepare, run_nodes

    trial = prepare(directory, QuickstartOptions(nodes, host, port, trace or None))
    raise typer.Exit(run_nodes(trial, lambda: greeting(trial), workers))


@_command("start --conf config.yaml --node n1", "start --conf config.yaml --node n1 --init")
def start(
    config: Config,
    node: LocalNode = None,
    init: Annotated[
        bool, typer.Option("--init", help="Register the cluster's configuration, declare the disks new, and exit.")
    ] = False,
    restored: Annotated[
        bool,
        typer.Option("--restored", help="Declare that ALL nodes were restored, and exit."),
    ] = False,
    accepts_settings: Annotated[
        bool,
        typer.Option("--accept-settings", help="Declare that NO node serves with other agreed settings, and exit."),
    ] = False,
    workers: HttpWorkers = None,
    no_migrate: NoMigrate = False,
    http_server: HttpServer = "httptools",
) -> None:
    """Run a node from a configuration file.

    SIGTERM or SIGINT stops it, and SIGHUP reloads the file. quickstart writes a file to start from. The command server
    is the same as start.

    A node with an empty disk asks the others whether it is new or has lost its disk. So a new cluster serves once all
    nodes that share slots have started; until then, /_/api/v1/healthz names the missing ones. If they cannot start
    together, run --init once for each. A majority then suffices, if it includes the node whose name sorts first. Never
    use --init for a replacement disk: the node would vote without the promises that it has made.

    If the others wrongly consider a node's disk lost (healthz: "is an earlier disk of"), restart the node. It then
    recovers from the others, as after a lost disk.
    """
    own = from_file(config, node)
    cluster, node_id = own.agreed.cluster, own.me.node_id
    if init:
        if own.agreed.notice:
            warn(own.agreed.notice)
        initialise(own.settings, cluster, node_id, node_environment(), may_migrate=not no_migrate)
        what = "initialised" if own.agreed.is_fresh else "was initialised before"
        print(f"{node_id}: cluster {cluster.cluster_id} {what}")
    elif restored:
        accept_copies(own.settings, cluster, node_id, node_environment(), may_migrate=not no_migrate)
        print(f"{node_id}: continues from the restored copy; do the same for every node, then start them")
    elif accepts_settings:
        accept_settings(own.settings, cluster, node_id, node_environment())
        print(f"{node_id}: starts with these settings without waiting for all members")
    else:
        raise typer.Exit(run(serve(own, http_server, may_migrate=not no_migrate, http_workers=workers)))


@_command(
    "join cluster://10.0.0.1:8080 --node n2",
    "join cluster://10.0.0.1:8080,10.0.0.3:8080 --node n2 --data /srv/amberio --secret-file secret",
)
def join(
    url: Annotated[str, typer.Argument(metavar="cluster://HOST:PORT", help="A running node, or several with commas.")],
    node: NodeId,
    data: Annotated[
        list[str] | None,
        typer.Option(
            metavar="DIR", help="Use this data directory instead of the configured one. Give one for each disk."
        ),
    ] = None,
    secret_file: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            readable=False,
            help="Read the cluster's secret from this file, which must be private (chmod 600).",
        ),
    ] = None,
    peer_tls: Annotated[
        tuple[Path, Path, Path] | None,
        typer.Option(metavar="CERTIFICATE KEY CA", help="Connect with these three files, if the nodes use peer_tls."),
    ] = None,
    wait: Annotated[
        float, typer.Option(metavar="SECONDS", help="Retry for this long if no node answers.")
    ] = JOIN_WAIT_S,
    workers: HttpWorkers = None,
    no_migrate: NoMigrate = False,
    http_server: HttpServer = "httptools",
) -> None:
    """Run a node with the configuration of a running one.

    The node must be a member: one of the first, or added by `amberio members add`. It needs the cluster's secret, from
    --secret-file, AMBERIO_SECRET or ./cluster.secret. The configuration arrives without its secrets; the node lists any
    variables that it lacks. Files that the configuration names (access keys, TLS) must be on this machine, and relative
    paths start at the working directory. With --data, a copy of the configuration is kept there, so a later start needs
    no other node.
    """
    from impl.server.joining import from_cluster

    tls = PeerTlsSettings(*peer_tls) if peer_tls else None
    own = from_cluster(url, node, data or [], secret_file=secret_file, peer_tls=tls, wait_s=wait)
    raise typer.Exit(run(serve(own, http_server, may_migrate=not no_migrate, http_workers=workers)))
