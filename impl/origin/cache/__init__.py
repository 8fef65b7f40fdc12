"""The one cache of all modes: lookups, the index of keys, the pages of bodies, and the file that holds both."""
