from __future__ import annotations

import pytest

from pgha.messages.errors import Usage
from pgha.provision.backups import backup_config
from pgha.settings.load import parse


def s3_settings(bucket, more=""):
    text = (
        f"BACKUP_REPO=s3://{bucket}/pg\nBACKUP_KEY=0123456789abcdef\nBACKUP_S3_ENDPOINT=s3.test\n"
    )
    return parse(f"{text}BACKUP_S3_IAM_ROLE=on\n{more}", source="-", environ={})


def test_an_iam_role_replaces_the_access_key():
    lines = backup_config(s3_settings("shop")).reveal().splitlines()
    assert [line for line in lines if "s3-key" in line] == ["repo1-s3-key-type=auto"]
    with pytest.raises(Usage):
        s3_settings("shop", "BACKUP_S3_KEY=key")


@pytest.mark.parametrize("bucket", ["backups.shop", "Shop", "my_shop", "ab", "a..b"])
def test_unusable_s3_bucket_name_is_rejected(bucket):
    with pytest.raises(Usage) as refused:
        s3_settings(bucket)
    assert "bucket" in refused.value.details[0].lower()


@pytest.mark.parametrize("more", ["BACKUP_S3_VERIFY=off", "POSTGRES_VERSION=18"])
def test_dot_in_a_bucket_name_is_allowed_if_pgbackrest_accepts_it(more):
    assert (
        "repo1-s3-bucket=backups.shop" in backup_config(s3_settings("backups.shop", more)).reveal()
    )
