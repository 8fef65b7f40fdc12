"""Stores every version of an object at the object's exclusive origin. Spec: Records.tla."""
