/* How the cost of a lock grows with the number of nodes, waiters and leases held. */
#ifndef BENCH_GROWTH_H
#define BENCH_GROWTH_H

#include "nodes.h"
#include "report.h"

/* One thread locks and unlocks for `seconds` in each case. `most`: as many nodes as there are. 0, or -1 after a message on
 * stderr. */
int growth_measure(const struct node_set *nodes, const struct node_set *most, double seconds, struct report *report);

/* The memory per held lease, in the client and on the first of the nodes. 0, or -1 after a message on stderr. */
int growth_measure_memory(const struct node_set *nodes, struct report *report);

#endif
