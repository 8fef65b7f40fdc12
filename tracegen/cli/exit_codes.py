"""The exit codes of `tracegen`, one row for each command: for its help, and for `docs/reference/errors.md`."""

from typing import Final

from checker.cli.exit_codes import ExitCodes

EXIT_CODES: Final = {
    "run": ExitCodes(
        "the run is evidence",
        "it is, but something else went wrong, such as a node that ended by itself: see the node's log",
        "it is no evidence, or could not be made",
    ),
    "list": ExitCodes("done", "", ""),
    "describe": ExitCodes("done", "", "there is no such scenario, or its file has faults: they are listed"),
    "demo": ExitCodes(
        "accepted",
        "refused, or a node misbehaved: the report says how",
        "could not be run or checked",
    ),
    "mutants": ExitCodes(
        "all caught, and the honest server never accused",
        "a mutant escaped, or the honest server was accused: the table says which, and where its run is",
        "some run could not be judged",
    ),
    "behaviours": ExitCodes(
        "code and specification agree",
        "they differ: the output has the first step where they do",
        "could not be tried",
    ),
    "clean": ExitCodes("nothing is left", "", "the engine cannot be used"),
    "crash": ExitCodes(
        "nothing was found (with --mutant: it was found)",
        "something was found: the output has the state of the disk (with --mutant: nothing was found)",
        "could not be tried",
    ),
    "rejudge": ExitCodes(
        "every verdict is what it was, and runs never judged before are accepted",
        "some verdict is another one: the output names the runs",
        "one cannot be judged",
    ),
    "replay": ExitCodes(
        "the verdict is the same", "it is another one: look for what the seed does not decide", "it cannot be run again"
    ),
    "shrink": ExitCodes(
        "a small scenario was written, and TLC refuses it too, if its trace is what is wrong",
        "TLC accepts it, so the simulator's checks and the specification disagree: one of them is wrong",
        "nothing is wrong with the run, or it cannot be run again",
    ),
    "sim": ExitCodes(
        "nothing was found (with --mutant: some seed shows it)",
        "something was found, or TLC and the simulator's checks disagree: shrink the kept run (with --mutant: no seed "
        "shows it)",
        "some run could not be made",
    ),
    "coverage": ExitCodes("done", "", "a scenario is unknown, or could not be simulated"),
    "soak": ExitCodes(
        "runs were accepted, and none failed",
        "some failed: they are kept, and `tracegen replay` runs them again",
        "some could not be made, or none came to a verdict",
    ),
    "s3": ExitCodes(
        "no promise is broken",
        "one is (with --for: one that the application needs): the output has the requests that show it",
        "no verdict, as after an outage (with --for: a needed promise was not observable), or something is left behind",
    ),
    "block": ExitCodes(
        "no promise is broken",
        "one is: the output has the requests that show it",
        "no verdict: the device cannot be reached, written, or read back",
    ),
    "volumes": ExitCodes(
        "nothing was found (with --mutant: some seed shows it)",
        "something was found: the run is kept (with --mutant: no seed shows it)",
        "could not be tried",
    ),
    "log-tier": ExitCodes(
        "nothing was found (with --mutant: some seed shows it)",
        "something was found: the run is kept (with --mutant: no seed shows it)",
        "could not be tried",
    ),
    "store": ExitCodes(
        "nothing was found (with --mutant: some seed shows it)",
        "something was found (with --mutant: no seed shows it)",
        "could not be tried",
    ),
    "incidents": ExitCodes(
        "every promise held (with --mutant: some incident shows it)",
        "some promise was broken (with --mutant: no incident shows it)",
        "could not be tried",
    ),
    "system": ExitCodes(
        "accepted, and every kind of fault took effect",
        "refused: the output has the few operations, or the event, that show it",
        "no verdict: the plug-in is wrong, the system did not start or recover, or a fault never took effect",
    ),
    "new-system": ExitCodes("the plug-in was written", "", "its folder is there already, or the name is not valid"),
}
