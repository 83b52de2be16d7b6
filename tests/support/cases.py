"""One test for hundreds of cheap cases, each of which would cost pytest more than the check does."""

from collections.abc import Callable, Iterable
from typing import TypeVar

Case = TypeVar("Case")


def for_each(
    cases: Iterable[Case], name: Callable[[Case], str] = str
) -> Callable[[Callable[[Case], None]], Callable[[], None]]:
    """Turn the check of one case into a test that tries all cases and reports each that fails."""
    all_cases = list(cases)

    def make_test(check: Callable[[Case], None]) -> Callable[[], None]:
        def test() -> None:
            assert all_cases
            names, errors = [], []
            for case in all_cases:
                try:
                    check(case)
                except Exception as error:
                    names.append(name(case))
                    error.add_note(f"case: {name(case)}")
                    errors.append(error)
            if errors:
                raise ExceptionGroup(f"These cases failed: {', '.join(names)}", errors)

        # `functools.wraps` would make pytest take the check's parameter for a fixture.
        test.__name__, test.__doc__ = check.__name__, check.__doc__
        return test

    return make_test
