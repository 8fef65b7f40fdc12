"""The known defects of TLC that can falsify a verdict, and how the checker finds and corrects them.

- `catalogue` lists the defects, each with an example and a correction.
- `class_file` edits copies of TLC's compiled classes, because users have no Java compiler.
- `probe` runs the examples on a jar, and builds the patch that goes before that jar on the class path.
"""
