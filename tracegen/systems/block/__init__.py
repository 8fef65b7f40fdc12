"""`tracegen block`: tests the promises of any block device on the network. checker/systems/blocks.py checks them."""
