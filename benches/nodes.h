/* The Redis servers of a benchmark run, from REDLOCK_NODES and REDLOCK_TEST_PIDS. */
#ifndef BENCH_NODES_H
#define BENCH_NODES_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

enum { NODES_MAX = 15 };

struct node {
    char host[64];
    uint16_t port;
    char url[96];
    pid_t pid; /* 0 if unknown: then no faults can be injected */
};

struct node_set {
    size_t count;
    struct node node[NODES_MAX];
};

/* `urls` is a list of redis://host:port, separated by commas or blanks. `pids` are their process ids, or NULL. Accepts
 * only IPv4 addresses and "localhost". Returns 0, or -1 after a message on stderr. */
int nodes_parse(struct node_set *set, const char *urls, const char *pids);

/* Returns a connected non-blocking TCP_NODELAY socket, or -1 after a message on stderr. */
int node_connect(const struct node *node);
/* Returns the number of clients in this server's CLIENT LIST without this connection, or -1 on error. */
long node_client_count(const struct node *node);
/* Returns the bytes that this server has allocated, or -1 on error. */
long node_used_memory(const struct node *node);

#endif
