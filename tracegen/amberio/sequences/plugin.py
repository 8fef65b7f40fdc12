"""The plug-in that tests Amberio against its reference model (docs/internals/testing.md#the-reference-model).

For example: `tracegen run --system amberio_model --backend process --seed 7`.
"""

from tracegen.core.errors import importing

with importing("grpc,iceberg", "amberio_model"):
    from tracegen.amberio.sequences.system import SequenceSystem


class AmberioModel(SequenceSystem):
    """The plug-in that compares Amberio with its reference model under random requests, operator actions and faults."""
