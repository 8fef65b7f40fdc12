"""The targets that test one part of the server alone, such as the store or the log tier."""
