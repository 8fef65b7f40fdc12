"""Reads and writes the files of tables and views. Whatever is not a coroutine here blocks: call it in a thread."""
