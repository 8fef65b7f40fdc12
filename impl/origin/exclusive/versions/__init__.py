"""Every version at the exclusive origin of its object. Spec: Records.tla."""
