# Where the third vote of two balancers is kept: one small record for each group, written with
# conditions only while the balancers do not hear each other.

locals {
  arbiter_kind = try(var.arbiter.kind, "none")
  make_bucket  = local.arbiter_kind == "s3" && try(var.arbiter.bucket, null) == null
  make_table   = local.arbiter_kind == "dynamodb" && try(var.arbiter.table, null) == null
  bucket       = local.make_bucket ? aws_s3_bucket.arbiter[0].bucket : local.arbiter_kind == "s3" ? var.arbiter.bucket : null
  table        = local.make_table ? aws_dynamodb_table.arbiter[0].name : local.arbiter_kind == "dynamodb" ? var.arbiter.table : null

  arbiter_kms_key_arns = [for arn in var.arbiter[*].kms_key_arn : arn if arn != false]
}

resource "aws_s3_bucket" "arbiter" {
  # checkov:skip=CKV_AWS_18:Requests for these records are in the nodes' journals.
  # checkov:skip=CKV_AWS_21:Only the newest record counts; older versions are waste.
  # checkov:skip=CKV_AWS_144:A vote that is in two places would be two votes.
  # checkov:skip=CKV_AWS_145:S3 encrypts by itself; a key of one's own is one more thing that can refuse a failover.
  # checkov:skip=CKV2_AWS_61:One small object for each group, replaced in its place.
  # checkov:skip=CKV2_AWS_62:Nobody waits for these records.
  count = local.make_bucket ? 1 : 0

  bucket_prefix = substr("vipward-${replace(lower(local.cluster), "/[^a-z0-9-]/", "-")}-", 0, 37)
  # It has nothing but the records of a cluster that is gone then.
  force_destroy = true
  tags          = local.tags
}

resource "aws_s3_bucket_public_access_block" "arbiter" {
  count = local.make_bucket ? 1 : 0

  bucket                  = aws_s3_bucket.arbiter[0].id
  block_public_acls       = true
  block_public_policy     = true
  ignore_public_acls      = true
  restrict_public_buckets = true
}

resource "aws_s3_bucket_server_side_encryption_configuration" "arbiter" {
  count = local.make_bucket ? length(local.arbiter_kms_key_arns) : 0

  bucket = aws_s3_bucket.arbiter[0].id
  rule {
    apply_server_side_encryption_by_default {
      sse_algorithm     = "aws:kms"
      kms_master_key_id = var.arbiter.kms_key_arn
    }
  }

  # The load balancers must be allowed to use the key before S3 encrypts their records with it.
  depends_on = [aws_iam_role_policy.daemon]
}

resource "aws_dynamodb_table" "arbiter" {
  # checkov:skip=CKV_AWS_28:An older record must never come back: it would be a vote that was given since.
  # checkov:skip=CKV_AWS_119:DynamoDB encrypts by itself; a key of one's own is one more thing that can refuse a failover.
  count = local.make_table ? 1 : 0

  name         = "vipward-${local.cluster}"
  billing_mode = "PAY_PER_REQUEST"
  hash_key     = "id"
  tags         = local.tags

  dynamic "server_side_encryption" {
    for_each = local.arbiter_kms_key_arns
    content {
      enabled     = true
      kms_key_arn = server_side_encryption.value
    }
  }

  attribute {
    name = "id"
    type = "S"
  }
}
