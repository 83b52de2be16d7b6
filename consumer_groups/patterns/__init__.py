r"""Topic name patterns: a small subset of regular expressions that is matched in linear time.

A client supplies the pattern, and the coordinator evaluates it against every topic name, so a
pattern must not be able to stall the coordinator. Python's `re` backtracks: `(a+)+b` takes
exponential time on a name of 40 letters. This package instead compiles a pattern to an automaton
that never backtracks (Thompson 1968, as in RE2). A name of n characters costs at most n steps. Each
step visits at most PATTERN_STATES_MAX states, and is usually a single dictionary lookup. The
length, nesting depth and automaton size of a pattern are limited.

| form | matches |
|---|---|
| a, 7, -, _ | itself |
| \., \-, \_ | the character, taken literally |
| . | any character of a topic name |
| \d \w | a digit; a letter, digit or _ |
| [a-z_], [^0-9] | one of these; one that is none of these |
| xy, x\|y, (x), (?:x) | one after the other; either; a group |
| x*, x+, x? | any number; at least one; at most one |
| x{3}, x{2,}, x{2,5} | exactly 3; at least 2; 2 to 5 |

A pattern must match the whole name. A leading `^` and a trailing `$` are allowed and have no
effect. All other syntax (look-around, back references, lazy or possessive repetition, flags) is
refused, and so is any character that cannot occur in a topic name.
"""

from consumer_groups.patterns.matcher import Pattern, compile_pattern
from consumer_groups.patterns.syntax import literal_prefixes

__all__ = ["Pattern", "compile_pattern", "literal_prefixes"]
