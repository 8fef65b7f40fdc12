"""`tracegen block`: tests the promises of any block device on the network. checker/history/blocks.py checks them."""
