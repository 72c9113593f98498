"""A pytest plugin that makes moto's tests expect the account ID in Felix's URLs and ARNs."""

import moto.core
import pytest

ACCOUNT = "000000000000"
moto.core.DEFAULT_ACCOUNT_ID = ACCOUNT


@pytest.fixture
def account_id() -> str:
    return ACCOUNT
