"""The specs are installed as the data package `amberio_spec`; `checker.resources.specs` finds it."""
