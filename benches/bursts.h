/* Whether the cost of a call stays the same if thousands of them begin at once. */
#ifndef BENCH_BURSTS_H
#define BENCH_BURSTS_H

#include "nodes.h"
#include "report.h"

/* Compares each kind of burst with one that is ten times as large, `rounds` times. 0, or -1 after a message on stderr. */
int bursts_measure(const struct node_set *nodes, unsigned rounds, struct report *report);

#endif
