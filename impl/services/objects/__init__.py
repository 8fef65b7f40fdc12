"""What writing an object involves in every API: versions, quotas, bucket rules, multipart uploads."""
