"""What the server owes the machine that it runs on: private files, harmless terminal output, memory given back."""
