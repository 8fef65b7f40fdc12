"""The command line of `python -m impl.server` and its help. main.py implements the commands."""

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from impl.host.printable import printable

PROGRAM: Final = "python -m impl.server"
JOIN_WAIT_S: Final = 30.0
DRAIN_WAIT_S: Final = 30.0
AS_WRITTEN: Final = argparse.RawDescriptionHelpFormatter

EXIT_CODES: Final = {
    "start": ("stopped, or initialised", "failed while running: the log says why", "cannot start as asked"),
    "join": ("stopped", "failed while running: the log says why", "cannot join or start as asked"),
    "quickstart": ("stopped", "failed while running: the log says why", "cannot start as asked"),
    "drain": ("done", "requests are still under way after --wait: wait longer", "cannot do as asked"),
    "undrain": ("done", "", "cannot do as asked"),
}
"""What 0, 1 and 2 mean, for each command; "" if it never ends so. Also for `docs/errors.md`."""


def _codes(command: str) -> str:
    return "exit codes: " + "; ".join(f"{code} {says}" for code, says in enumerate(EXIT_CODES[command]) if says)


EXAMPLE: Final = f"""
examples:
  {PROGRAM} quickstart ./data                        # a server to look at, with keys of its own
  {PROGRAM} --config config.yaml --node n1           # the same as start --conf config.yaml --node n1
  {PROGRAM} join cluster://10.0.0.1:8080 --node n2   # n2 gets the configuration from a node that runs

where config.yaml (chmod 600) is, for a cluster of one:

  initial_cluster:
    nodes:
      - {{node_id: n1, bind_addr: "127.0.0.1:8080", disks: [{{path: ./data/n1}}]}}
  auth: {{cluster_secret: "${{AMBERIO_SECRET}}"}}

{_codes("start")}
"""
START: Final = f"""
A node whose disk is empty asks the others whether it is new, or has lost another one that they know of. So the nodes of
a new cluster serve once all that share slots have been started; until then /_/api/v1/healthz says whom a node waits
for. Where they cannot start together, say of each disk once that it is new, with --init. Never say so of a disk that
replaces another: its node would vote for what it has forgotten.

A node that the others have given up by mistake (healthz: "is an earlier disk of") is taken back by this command, too:
stop it and start it again. It then takes over what the others have, as after a lost disk.

examples:
  {PROGRAM} start --conf config.yaml --node n1
  {PROGRAM} start --conf config.yaml --node n1 --init   # this disk is new: nobody need be asked

{_codes("start")}
"""
JOIN: Final = f"""
The node must be one of the cluster's: which nodes there are is fixed when the cluster is initialised. It needs the
cluster's secret, from the environment (AMBERIO_SECRET) or from a file, and no configuration file: a running node
sends the configuration, without its secrets; the new node names the variables that it misses. Files that the
configuration names (keys of S3, TLS) must be on this machine; relative paths begin at the working directory. With
--data, a copy of the configuration is kept there, and a later start needs no other node.

examples:
  AMBERIO_SECRET=... {PROGRAM} join cluster://10.0.0.1:8080 --node n2
  {PROGRAM} join cluster://10.0.0.1:8080,10.0.0.3:8080 --node n2 --data /srv/amberio --secret-file secret

{_codes("join")}
"""
QUICKSTART: Final = f"""
The first start writes DIR/config.yaml and DIR/keys.yaml, for your eyes only, and each later start uses them. They are
those of an ordinary server: edit them, or run the nodes with `start`. Clients on other machines are served only with
--host, such as --host 0.0.0.0.

examples:
  {PROGRAM} quickstart                       # one node, data in ./amberio-data
  {PROGRAM} quickstart /srv/try --nodes 3    # three nodes on this machine; each write is on two disks at least

{_codes("quickstart")}
"""
DRAIN: Final = f"""
A node that drains finishes what it has to do and gets no new work: /_/api/v1/healthz answers 503, so that load
balancers leave; other nodes name it last for its slots, and what one node does for a slot, another one does. It still
serves whoever asks it, and votes as a replica until it is stopped: which node holds what is fixed, so nothing is moved,
and while it is stopped its slots have one replica less. It drains until `undrain`, or until it starts again.

examples:
  {PROGRAM} drain --conf config.yaml --node n1      # waits until nothing is under way
  {PROGRAM} undrain --conf config.yaml --node n1

{_codes("drain")}
"""


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the arguments; `command` in the result is the command to run. Exits with 2 if they are invalid."""
    about = (
        "Run one node of an Amberio cluster until SIGTERM or SIGINT, then finish what was asked and exit.\n"
        "SIGHUP has it read its configuration again."
    )
    parser = argparse.ArgumentParser(PROGRAM, description=about, epilog=EXAMPLE, formatter_class=AS_WRITTEN)
    commands = parser.add_subparsers(dest="command", metavar="COMMAND", title="commands")
    _quickstart(commands)
    _start(commands)
    _join(commands)
    _drain(commands, "drain", "have a node get no new work")
    _drain(commands, "undrain", "have a node that drains get work again")
    _options_of_start(parser)
    options = parser.parse_args(arguments)
    if options.command is None:
        options.command = "start"
        if options.config is None:
            parser.error("give --config, or a command, such as quickstart; see --help")
    return options


def complain(text: str) -> None:
    """Report an error to the user on standard error; each line begins with the program's name."""
    for line in text.split("\n"):
        print(f"amberio: {printable(line)}", file=sys.stderr)


def _start(commands: "argparse._SubParsersAction[argparse.ArgumentParser]") -> None:
    about = "Run a node with a configuration."
    parser = commands.add_parser(
        "start", help="run a node", description=about, epilog=START, formatter_class=AS_WRITTEN
    )
    _options_of_start(parser, required=True)


def _quickstart(commands: "argparse._SubParsersAction[argparse.ArgumentParser]") -> None:
    about = "Run a server to look at: one node, or several on this machine, with generated keys."
    parser = commands.add_parser(
        "quickstart",
        help="run a server to look at, without a configuration",
        description=about,
        epilog=QUICKSTART,
        formatter_class=AS_WRITTEN,
    )
    parser.add_argument(
        "directory", nargs="?", type=Path, default=Path("amberio-data"), metavar="DIR", help="default: amberio-data"
    )
    parser.add_argument("--nodes", type=int, choices=range(1, 10), metavar="N", help="1 to 9 (default 1)")
    parser.add_argument("--host", help="where to listen (default 127.0.0.1: this machine only)")
    parser.add_argument("--port", type=int, help="of the first node (default: 8080, or the next that is free)")


def _join(commands: "argparse._SubParsersAction[argparse.ArgumentParser]") -> None:
    about = "Run a node of a cluster with the configuration that another of its nodes sends."
    parser = commands.add_parser(
        "join", help="run a node without a configuration", description=about, epilog=JOIN, formatter_class=AS_WRITTEN
    )
    parser.add_argument("url", metavar="cluster://HOST:PORT", help="a node that runs; or several, with commas")
    parser.add_argument("--node", required=True, metavar="ID", help="which of the cluster's nodes this one is")
    parser.add_argument(
        "--data",
        action="append",
        default=[],
        metavar="DIR",
        help="where to keep data, instead of where the configuration says; once for each of the node's disks",
    )
    parser.add_argument("--secret-file", type=Path, metavar="FILE", help="holds the cluster's secret (chmod 600)")
    parser.add_argument(
        "--peer-tls",
        type=Path,
        nargs=3,
        metavar=("CERTIFICATE", "KEY", "CA"),
        help="where nodes speak TLS with each other: the three files of peer_tls",
    )
    parser.add_argument(
        "--wait",
        type=float,
        default=JOIN_WAIT_S,
        metavar="SECONDS",
        help=f"how long to ask while nobody answers (default {JOIN_WAIT_S:g})",
    )
    _options_of_running(parser)


def _drain(commands: "argparse._SubParsersAction[argparse.ArgumentParser]", name: str, about: str) -> None:
    parser = commands.add_parser(
        name, help=about, description=f"{about.capitalize()}.", epilog=DRAIN, formatter_class=AS_WRITTEN
    )
    parser.add_argument("--config", "--conf", type=Path, required=True, metavar="FILE", help="as for start")
    parser.add_argument("--node", required=True, metavar="ID", help="which node; it must run")
    parser.add_argument(
        "--wait",
        type=float,
        default=DRAIN_WAIT_S,
        metavar="SECONDS",
        help=f"how long drain waits for what is under way (default {DRAIN_WAIT_S:g})",
    )
    parser.add_argument("--json", action="store_true", help="print the node's answer as JSON")


def _options_of_start(parser: argparse.ArgumentParser, required: bool = False) -> None:
    parser.add_argument(
        "--config",
        "--conf",
        type=Path,
        required=required,
        metavar="FILE",
        help="the cluster's configuration (YAML); relative paths in it begin at its own directory",
    )
    parser.add_argument(
        "--node", metavar="ID", help="which of initial_cluster.nodes this one is; may be left out where there is one"
    )
    parser.add_argument(
        "--init", action="store_true", help="agree on the cluster's configuration, say that the disks are new, and exit"
    )
    parser.add_argument(
        "--restored",
        action="store_true",
        help="say that the disks of ALL nodes were put back from copies, and exit (docs/backup.md)",
    )
    _options_of_running(parser)


def _options_of_running(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--no-migrate", action="store_true", help="refuse data of an older format instead of migrating it"
    )
    parser.add_argument("--no-direct-path", action="store_true", help="send every request through Tornado's handlers")
