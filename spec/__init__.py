"""The specs are installed as the data package `amberio_spec`; `checker.support.resources.specs` finds it."""
