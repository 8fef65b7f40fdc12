"""The built-in models. docs/verify/histories.md has the operations and the anomalies of each."""

from typing import Final

from checker.history.cycles import Isolation
from checker.history.model import Model
from checker.history.models.append import AppendLists
from checker.history.models.bank import Bank
from checker.history.models.counter import Counter
from checker.history.models.lock import Lease, Lock
from checker.history.models.queues import AtLeastOnceQueue, FifoQueue, UnorderedQueue
from checker.history.models.registers import CasRegister, Register
from checker.history.models.sets import GrowOnlySet
from checker.history.models.watch import Watch
from checker.history.s3.judge import S3Bucket

_MODELS: Final[tuple[Model, ...]] = (
    Register(),
    CasRegister(),
    Counter(),
    GrowOnlySet(),
    FifoQueue(),
    UnorderedQueue(),
    AtLeastOnceQueue(),
    Lock(),
    Lease(),
    Bank(),
    Watch(),
    S3Bucket(),
    *map(AppendLists, Isolation),
)
BUILT_IN: Final = {model.name: model for model in _MODELS} | {"append": AppendLists(Isolation.SERIALIZABLE)}
