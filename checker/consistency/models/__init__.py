"""The built-in models. docs/histories.md has the operations and the anomalies of each."""

from typing import Final

from checker.consistency.cycles import Isolation
from checker.consistency.model import Model
from checker.consistency.models.append import AppendLists
from checker.consistency.models.bank import Bank
from checker.consistency.models.counter import Counter
from checker.consistency.models.lock import Lease, Lock
from checker.consistency.models.queues import AtLeastOnceQueue, FifoQueue, UnorderedQueue
from checker.consistency.models.registers import CasRegister, Register
from checker.consistency.models.sets import GrowOnlySet
from checker.consistency.models.watch import Watch
from checker.consistency.s3.judge import S3Bucket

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
