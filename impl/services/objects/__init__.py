"""The parts of writing an object that all APIs share: versions, quotas, bucket rules and multipart uploads."""
