"""Commands to which Redis and streamlog must give the same replies, separated by semicolons.

`$a` and `$b` are new keys. `@1` is the first id that the server generated, `@2` the second.
"""

FOUR_ENTRIES = "XADD $a * n 1; XADD $a * n 2; XADD $a * n 3; XADD $a * n 4;"
GROUP = f"{FOUR_ENTRIES} XGROUP CREATE $a g 0;"
PENDING = f"""{GROUP}
    XREADGROUP GROUP g ann COUNT 2 STREAMS $a >; XREADGROUP GROUP g bob COUNT 1 STREAMS $a >;"""

SCRIPTS = {
    "connection": """
        PING; ping hello; ECHO ''; ECHO °C; SELECT 0; CLIENT GETNAME; PING a b; ECHO; HELLO 4;
        CLIENT SETNAME 'a b'; SELECT x; PUBLISH $a nobody; PUBLISH $a; PUBSUB NUMSUB $a
    """,
    "missing-keys": """
        EXISTS $a; TYPE $a; DEL $a; LLEN $a; LPOP $a; RPOP $a 2; BLPOP $a $b 0.05; XLEN $a;
        XRANGE $a - +; XREVRANGE $a + -; XREAD STREAMS $a 0; XREAD BLOCK 20 STREAMS $a $;
        XTRIM $a MAXLEN 0; XADD $a NOMKSTREAM * n 1; XACK $a g 1-1; XINFO STREAM $a;
        XINFO GROUPS $a; XPENDING $a g; XGROUP CREATE $a g 0; XGROUP DESTROY $a g;
        XREADGROUP GROUP g ann STREAMS $a >; XAUTOCLAIM $a g ann 0 0; EXISTS $a $b
    """,
    "list": """
        RPUSH $a 1; RPUSH $a 2 '' 4 5; LLEN $a; TYPE $a; EXISTS $a $a $b; LPOP $a; LPOP $a 0;
        LPOP $a 2; LLEN $a; BLPOP $b $a 0; LPOP $a 9; LPOP $a; LLEN $a; EXISTS $a; TYPE $a; DEL $a
    """,
    "list-priorities": """
        LPUSH $b 1 2; LPUSH $a 3; BRPOP $a $b 0; BRPOP $a $b 0; RPOP $b 1; BRPOP $a $b 0.05
    """,
    "list-errors": "RPUSH $a; LPOP $a -1; LPOP $a x; BLPOP $a -1; BLPOP $a soon; BLPOP $a; LLEN",
    "wrong-types": """
        RPUSH $a 1; XADD $b * n 1; XADD $a * n 1; XLEN $a; XRANGE $a - +; XREAD STREAMS $a 0;
        XGROUP CREATE $a g 0 MKSTREAM; RPUSH $b 1; LLEN $b; LPOP $b; BLPOP $b 0.05; TYPE $b
    """,
    "reused-keys": f"""{PENDING}
        RPUSH $b 1 2; DEL $a $b $a; EXISTS $a $b; XADD $a * n 5; XRANGE $a - +; XINFO GROUPS $a;
        XGROUP CREATE $a g 0; XPENDING $a g; RPUSH $b 3; LPOP $b 5; XADD $b * n 6; UNLINK $a;
        RPUSH $a 4; TYPE $a; TYPE $b
    """,
    "ranges": f"""{FOUR_ENTRIES}
        XLEN $a; XRANGE $a - +; XRANGE $a @2 @3; XRANGE $a (@1 (@4; XRANGE $a @3 @2;
        XRANGE $a 0 99999999999999 COUNT 3; XRANGE $a - + COUNT 0; XRANGE $a - 5;
        XREVRANGE $a + - COUNT 2; XREVRANGE $a (@4 @2; XADD $a * z 1 a '' z °C '' 4; XRANGE $a @5 +
    """,
    "reading": f"""{FOUR_ENTRIES}
        XREAD COUNT 2 STREAMS $a $b 0 0; XADD $b * n 5; XREAD STREAMS $b $a 0-0 @3;
        XREAD STREAMS $a @4; XREAD STREAMS $a $; XREAD STREAMS $a +; XREAD COUNT 0 STREAMS $a @2;
        XREAD BLOCK 0 STREAMS $a @3; XREAD BLOCK 20 STREAMS $a $b @4 $
    """,
    "trimming": f"""{FOUR_ENTRIES}
        XTRIM $a MAXLEN 9; XTRIM $a MAXLEN = 3; XLEN $a; XTRIM $a MINID @3; XREAD STREAMS $a @1;
        XADD $a MAXLEN 2 * n 5; XRANGE $a - +; XTRIM $a MAXLEN 0; XLEN $a; EXISTS $a;
        XADD $a * n 6; XREAD STREAMS $a @5
    """,
    "stream-errors": """
        XADD $a * n; XADD $a * n 1 m; XADD $a MAXLEN -1 * n 1; XADD $a MAXLEN x * n 1; EXISTS $a;
        XRANGE $a x +; XRANGE $a - + COUNT x; XRANGE $a - + LIMIT 1; XREAD STREAMS $a $b 0;
        XREAD BLOCK -1 STREAMS $a 0; XREAD STREAMS $a >; XTRIM $a SIZE 1; XTRIM $a MAXLEN 1 LIMIT 1
    """,
    "acknowledging": f"""{PENDING}
        XPENDING $a g; XPENDING $a g - + 9; XPENDING $a g (@1 + 1; XPENDING $a g - + 9 bob;
        XPENDING $a g IDLE 3600000 - + 9; XACK $a g @1 @1 @4 1-1; XACK $a g @1; XINFO GROUPS $a;
        XREADGROUP GROUP g ann STREAMS $a 0; XPENDING $a g - + 9; XACK $a g @2 @3;
        XREADGROUP GROUP g ann STREAMS $a 0; XREADGROUP GROUP g ann NOACK STREAMS $a >;
        XPENDING $a g; XREADGROUP GROUP g ann BLOCK 20 STREAMS $a >; XLEN $a
    """,
    "claiming": f"""{PENDING}
        XAUTOCLAIM $a g cat 3600000 0; XAUTOCLAIM $a g cat 0 0 COUNT 1; XPENDING $a g - + 9;
        XAUTOCLAIM $a g cat 0 @2 JUSTID; XPENDING $a g - + 9; XCLAIM $a g ann 0 @3 @4;
        XCLAIM $a g ann 3600000 @1; XREADGROUP GROUP g bob STREAMS $a 0; XPENDING $a g
    """,
    "trimming-pending-entries": f"""{PENDING}
        XTRIM $a MAXLEN 3; XPENDING $a g; XREADGROUP GROUP g ann STREAMS $a 0;
        XAUTOCLAIM $a g cat 0 0; XPENDING $a g
    """,
    "groups": f"""{GROUP}
        XGROUP CREATE $a g $; XGROUP CREATE $a h:1 @3; XGROUP CREATE $a i $; XADD $a * n 5;
        XREADGROUP GROUP h:1 ann STREAMS $a >; XREADGROUP GROUP i ann STREAMS $a >;
        XGROUP CREATE $b g $ MKSTREAM; XADD $b * n 6; XREADGROUP GROUP g ann COUNT 1 STREAMS $a $b > >;
        XGROUP DESTROY $a g; XGROUP DESTROY $a g; XREADGROUP GROUP g ann STREAMS $a >
    """,
    "rewinding": f"""{GROUP}
        XGROUP SETID $a g @3; XREADGROUP GROUP g ann STREAMS $a >; XACK $a g @4;
        XGROUP SETID $a g 0; XREADGROUP GROUP g ann COUNT 2 STREAMS $a >; XPENDING $a g
    """,
    "consumers": f"""{PENDING}
        XGROUP CREATECONSUMER $a g cat; XGROUP CREATECONSUMER $a g ann; XINFO CONSUMERS $a g;
        XGROUP DELCONSUMER $a g ann; XPENDING $a g; XREADGROUP GROUP g cat STREAMS $a >
    """,
    "group-errors": f"""{PENDING}
        XACK $a g @1 x; XPENDING $a g; XREADGROUP GROUP g ann STREAMS $a $; XPENDING $a g - +;
        XAUTOCLAIM $a g ann x 0; XAUTOCLAIM $a g ann 0 0 COUNT 0; XGROUP CREATE $a h x;
        XINFO CONSUMERS $a h; XREADGROUP GROUP g ann STREAMS $a $b > >; XPENDING $a g
    """,
}

REFUSED = {
    "strings": "SET $a 1",
    "expiry": "RPUSH $a 1; EXPIRE $a 60",
    "watching-keys": "WATCH $a",
    "scripts": "EVAL 'return 1' 0",
    "other-databases": "SELECT 1",
    "flushing": "FLUSHDB",
    "stacks": "RPUSH $a 1 2; RPOP $a",
    "moving-between-lists": "LPUSH $a 1; RPOPLPUSH $a $b",
    "explicit-ids": "XADD $a 1-1 n 1",
    "deleting-entries": "XADD $a * n 1; XDEL $a @1",
    "long-channels": f"PUBLISH {'x' * 256} 1",
}
"""These are the differences. Redis accepts the last command of each, and streamlog refuses it."""
