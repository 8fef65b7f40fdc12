"""Integration with the operating system: files, processes, threads, memory, terminal output and systemd."""
