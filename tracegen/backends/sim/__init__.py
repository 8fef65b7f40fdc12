"""The runtime of simulations: virtual time, network and disks."""
