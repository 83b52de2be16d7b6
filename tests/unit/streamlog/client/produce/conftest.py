from tests.support.codecs import each_codec  # noqa: F401  # a fixture
