"""Write-through and write-back, in which the registers order writes and the origin follows. Spec: Tiering.tla."""
