"""What a run says about itself: its run.json, and the release and specs that it was recorded with."""
