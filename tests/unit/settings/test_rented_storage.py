from __future__ import annotations

import pytest

from pgha.errors import Usage
from pgha.provision.backups import backup_config
from pgha.settings.load import parse


def s3(bucket, more=""):
    text = (
        f"BACKUP_REPO=s3://{bucket}/pg\nBACKUP_KEY=0123456789abcdef\nBACKUP_S3_ENDPOINT=s3.test\n"
    )
    return parse(f"{text}BACKUP_S3_IAM_ROLE=on\n{more}", source="-", environ={})


def test_an_iam_role_replaces_the_access_key():
    lines = backup_config(s3("shop")).reveal().splitlines()
    assert [line for line in lines if "s3-key" in line] == ["repo1-s3-key-type=auto"]
    with pytest.raises(Usage):
        s3("shop", "BACKUP_S3_KEY=key")


@pytest.mark.parametrize("bucket", ["backups.shop", "Shop", "my_shop", "ab", "a..b"])
def test_a_bucket_that_cannot_work_is_refused(bucket):
    with pytest.raises(Usage) as refused:
        s3(bucket)
    assert "bucket" in refused.value.details[0].lower()


@pytest.mark.parametrize("more", ["BACKUP_S3_VERIFY=off", "POSTGRES_VERSION=18"])
def test_a_dot_stays_allowed_where_pgbackrest_accepts_it(more):
    assert "repo1-s3-bucket=backups.shop" in backup_config(s3("backups.shop", more)).reveal()
