"""Amberio's Docker images: their Dockerfiles, their Python `requirements`, and the code to `build` them."""
