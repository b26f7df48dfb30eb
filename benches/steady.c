/* Measures the cost of a lock and its unlock in the steady state, in units that do not depend on the load of the machine:
 *
 *   steady CONTESTANT TASKS ROUNDS SECONDS    prints pairs, allocations and allocated bytes of each round
 *
 * `benches/cost` runs it under callgrind, which counts the instructions in each call of `measured`. */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "allocations.h"
#include "contestants.h"

__attribute__((noinline)) int measured(struct contestant *contestant, double seconds)
{
    return contestant->run(contestant, seconds, &contestant->round[1]);
}

static struct contestant contestant_named(const char *name, unsigned tasks)
{
    if (strcmp(name, "floor") == 0)
        return contestant_floor(name, 'f', tasks);
    if (strcmp(name, "multiplexed") == 0)
        return contestant_floor_tasks(name, 'm', tasks);
    if (strcmp(name, "loop") == 0)
        return contestant_loop(name, 'L', tasks);
    return contestant_library(name, 'L', tasks);
}

int main(int argc, char **argv)
{
    struct node_set nodes;
    if (argc != 5 || getenv("REDLOCK_NODES") == NULL || nodes_parse(&nodes, getenv("REDLOCK_NODES"), NULL) != 0) {
        fprintf(stderr, "usage: steady floor|multiplexed|library|loop TASKS ROUNDS SECONDS, with REDLOCK_NODES\n");
        return 2;
    }
    struct contestant contestant = contestant_named(argv[1], (unsigned)strtoul(argv[2], NULL, 10));
    int rounds = atoi(argv[3]);
    double seconds = strtod(argv[4], NULL);
    if (contestant.open(&contestant, &nodes) != 0 ||
        contestant.run(&contestant, seconds, &contestant.round[0]) != 0)
        return 1;
    for (int round = 0; round < rounds; round++) {
        struct allocations before = allocations_so_far(), after;
        if (measured(&contestant, seconds) != 0)
            return 1;
        after = allocations_so_far();
        printf("%zu %zu %zu\n", contestant.round[1].pairs, after.count - before.count, after.bytes - before.bytes);
    }
    contestant.close(&contestant);
    return 0;
}
