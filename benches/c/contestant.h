/* What main.c needs from a contestant. It is linked with either with_redlock.c or with_hiredis.c. A failure ends the program. */
#ifndef BENCH_CONTESTANT_H
#define BENCH_CONTESTANT_H

enum { CALLERS_MAX = 64, TTL_MS = 10000 };

/* Finds the servers, and prints the line that names the library. */
void contestant_open(void);
/* Waits for the lock. Each caller is a thread, and holds one lock at a time. */
void contestant_lock(unsigned caller, const char *name);
void contestant_unlock(unsigned caller, const char *name);

#endif
