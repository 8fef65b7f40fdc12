# A bucket with every property that Amberio has. A new revision changes most of them.

variable "revision" { type = number }

provider "aws" {
  s3_use_path_style = true
}

locals {
  bucket = aws_s3_bucket_versioning.it.bucket
}

resource "aws_s3_bucket" "it" {
  bucket        = "managed"
  force_destroy = true
  tags          = { revision = var.revision }
}

resource "aws_s3_bucket" "locked" {
  bucket              = "locked"
  object_lock_enabled = true
}

resource "aws_s3_bucket" "logs" {
  bucket        = "managed-logs"
  force_destroy = true
}

resource "aws_s3_bucket_versioning" "it" {
  bucket = aws_s3_bucket.it.id
  versioning_configuration { status = "Enabled" }
}

resource "aws_s3_bucket_acl" "it" {
  bucket = aws_s3_bucket_public_access_block.it.bucket
  acl    = var.revision == 1 ? "private" : "public-read"
}

resource "aws_s3_bucket_policy" "it" {
  bucket = local.bucket
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Deny", Principal = "*", Action = "s3:GetObject", Resource = "arn:aws:s3:::managed/${var.revision}" }]
  })
}

resource "aws_s3_bucket_public_access_block" "it" {
  bucket              = local.bucket
  block_public_policy = var.revision == 2
}

resource "aws_s3_bucket_ownership_controls" "it" {
  bucket = local.bucket
  rule { object_ownership = "BucketOwnerPreferred" }
}

resource "aws_s3_bucket_cors_configuration" "it" {
  bucket = local.bucket
  cors_rule {
    allowed_methods = ["GET"]
    allowed_origins = ["https://${var.revision}.example.org"]
  }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "it" {
  bucket = local.bucket
  rule {
    apply_server_side_encryption_by_default { sse_algorithm = var.revision == 1 ? "AES256" : "aws:kms" }
  }
}

resource "aws_s3_bucket_website_configuration" "it" {
  bucket = local.bucket
  index_document { suffix = "index.html" }
  routing_rule {
    condition { key_prefix_equals = "docs/" }
    redirect { replace_key_prefix_with = "${var.revision}/" }
  }
}

resource "aws_s3_bucket_request_payment_configuration" "it" {
  bucket = local.bucket
  payer  = var.revision == 1 ? "BucketOwner" : "Requester"
}

resource "aws_s3_bucket_accelerate_configuration" "it" {
  bucket = local.bucket
  status = "Suspended"
}

resource "aws_s3_bucket_lifecycle_configuration" "it" {
  bucket = local.bucket
  rule {
    id     = "expire"
    status = "Enabled"
    filter { prefix = "tmp/" }
    expiration { days = var.revision }
  }
}

resource "aws_s3_bucket_logging" "it" {
  bucket        = local.bucket
  target_bucket = aws_s3_bucket.logs.id
  target_prefix = "${var.revision}/"
}

resource "aws_s3_bucket_notification" "it" {
  bucket = local.bucket
  queue {
    queue_arn     = "arn:aws:sqs:::journal"
    events        = ["s3:ObjectCreated:*"]
    filter_prefix = "${var.revision}/"
  }
}

resource "aws_s3_bucket_replication_configuration" "it" {
  bucket = local.bucket
  role   = "arn:aws:iam:::role/offsite"
  rule {
    status = "Enabled"
    filter { prefix = "${var.revision}/" }
    delete_marker_replication { status = "Disabled" }
    destination { bucket = "arn:aws:s3:::managed-copy" }
  }
}

resource "aws_s3_bucket_object_lock_configuration" "it" {
  bucket = aws_s3_bucket.locked.id
  rule {
    default_retention {
      mode = "GOVERNANCE"
      days = var.revision
    }
  }
}

resource "aws_s3_object" "it" {
  bucket                 = local.bucket
  key                    = "index.html"
  content                = "revision ${var.revision}"
  server_side_encryption = "AES256"
}
