"""The examples are installed as the data package `amberio_examples`, where `tracegen run --system NAME` finds them."""
