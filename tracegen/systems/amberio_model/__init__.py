"""Makes `tracegen/systems/amberio/sequences` a plug-in of its own."""
