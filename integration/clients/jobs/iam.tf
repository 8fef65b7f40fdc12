# A user with a key, a group, a role and their policies. A new revision changes most of them.

variable "revision" { type = number }

locals {
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "s3:GetObject", Resource = "arn:aws:s3:::b/${var.revision}/*" }]
  })
}

resource "aws_iam_policy" "it" {
  name   = "managed"
  policy = local.policy
  tags   = { revision = var.revision }
}

resource "aws_iam_user" "it" {
  name                 = "ann"
  path                 = "/team-${var.revision}/"
  permissions_boundary = aws_iam_policy.it.arn
  force_destroy        = true
  tags                 = { "tag-${var.revision}" = "x" }
}

resource "aws_iam_access_key" "it" {
  user   = aws_iam_user.it.name
  status = var.revision == 1 ? "Active" : "Inactive"
}

resource "aws_iam_user_policy" "it" {
  user   = aws_iam_user.it.name
  policy = local.policy
}

resource "aws_iam_group" "it" {
  name = "staff"
}

resource "aws_iam_user_group_membership" "it" {
  user   = aws_iam_user.it.name
  groups = [aws_iam_group.it.name]
}

resource "aws_iam_group_policy_attachment" "it" {
  group      = aws_iam_group.it.name
  policy_arn = aws_iam_policy.it.arn
}

data "aws_caller_identity" "it" {}

resource "aws_iam_role" "it" {
  name                 = "auditor"
  description          = "revision ${var.revision}"
  max_session_duration = 3600 * var.revision
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { AWS = data.aws_caller_identity.it.arn } }]
  })
}

resource "aws_iam_role_policy_attachment" "it" {
  role       = aws_iam_role.it.name
  policy_arn = "arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess"
}
