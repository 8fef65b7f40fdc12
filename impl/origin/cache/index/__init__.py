"""The replicated index of what origins have under their keys. Begin with `index.py`. Spec: spec/cache/Cache.tla."""
