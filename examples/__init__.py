"""The examples are installed as the data package `amberio_examples`, where `tracegen system NAME` finds them."""
