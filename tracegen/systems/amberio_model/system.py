"""`tracegen run --system amberio_model --backend process --seed 7`: see docs/verify/model.md."""

from tracegen.core.errors import importing

with importing("grpc,iceberg", "amberio_model"):
    from tracegen.systems.amberio.sequences.system import SequenceSystem


class AmberioModel(SequenceSystem):
    """Amberio under generated requests, operator actions and faults, checked against its reference model."""
