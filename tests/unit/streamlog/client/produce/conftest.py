from tests.fakes.codecs import each_codec  # noqa: F401  # a fixture
