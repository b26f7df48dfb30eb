#define _GNU_SOURCE
#include "nodes.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

static const char SEPARATORS[] = ", \t\n";

static void nodes_set_port(struct node *node, uint16_t port)
{
    char url[sizeof node->url];
    snprintf(url, sizeof url, "redis://%s:%u", node->host, (unsigned)port);
    memcpy(node->url, url, sizeof url);
    node->port = port;
}

static int parse_node(struct node *node, const char *text)
{
    static const char scheme[] = "redis://";
    if (strncmp(text, scheme, sizeof scheme - 1) == 0)
        text += sizeof scheme - 1;
    const char *colon = strchr(text, ':');
    if (colon == NULL || (size_t)(colon - text) >= sizeof node->host)
        return -1;
    char *end;
    unsigned long port = strtoul(colon + 1, &end, 10);
    if (end == colon + 1 || (*end != '\0' && *end != '/') || port == 0 || port > 65535)
        return -1;
    snprintf(node->host, sizeof node->host, "%.*s", (int)(colon - text), text);
    if (strcmp(node->host, "localhost") == 0)
        strcpy(node->host, "127.0.0.1");
    nodes_set_port(node, (uint16_t)port);
    return 0;
}

int nodes_parse(struct node_set *set, const char *urls, const char *pids)
{
    char *copy = strdup(urls), *rest = NULL;
    memset(set, 0, sizeof *set);
    for (char *word = strtok_r(copy, SEPARATORS, &rest); word != NULL; word = strtok_r(NULL, SEPARATORS, &rest)) {
        if (set->count == NODES_MAX || parse_node(&set->node[set->count], word) != 0) {
            fprintf(stderr, "bench: cannot use node \"%s\" (at most %d of redis://a.b.c.d:port)\n", word, NODES_MAX);
            free(copy);
            return -1;
        }
        set->count++;
    }
    free(copy);

    copy = strdup(pids != NULL ? pids : "");
    size_t at = 0;
    for (char *word = strtok_r(copy, SEPARATORS, &rest); word != NULL && at < set->count;
         word = strtok_r(NULL, SEPARATORS, &rest))
        set->node[at++].pid = (pid_t)strtol(word, NULL, 10);
    free(copy);
    return 0;
}

int node_connect(const struct node *node)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(node->port)};
    int one = 1;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd >= 0 && inet_pton(AF_INET, node->host, &address.sin_addr) == 1 &&
        connect(fd, (struct sockaddr *)&address, sizeof address) == 0 &&
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one) == 0 && fcntl(fd, F_SETFL, O_NONBLOCK) == 0)
        return fd;
    fprintf(stderr, "bench: %s: %s\n", node->url, strerror(errno));
    if (fd >= 0)
        close(fd);
    return -1;
}

/* Reads a `$length\r\n…\r\n` reply. The caller frees it. Returns NULL on error. */
static char *read_bulk(int fd)
{
    char header[32], *text = NULL;
    size_t head = 0, length = 0, used = 0;
    while (head + 1 < sizeof header && recv(fd, header + head, 1, 0) == 1 && header[head] != '\n')
        head++;
    header[head] = '\0';
    if (header[0] == '$')
        length = strtoul(header + 1, NULL, 10);
    if (length != 0)
        text = calloc(1, length + 1);
    while (text != NULL && used < length) {
        ssize_t got = recv(fd, text + used, length - used, 0);
        if (got <= 0) {
            free(text);
            return NULL;
        }
        used += (size_t)got;
    }
    return text;
}

/* Sends a one-line command over a new connection and returns the reply. */
static char *ask(const struct node *node, const char *question)
{
    struct timeval patience = {.tv_sec = 2};
    char *reply = NULL;
    int fd = node_connect(node);
    if (fd < 0)
        return NULL;
    fcntl(fd, F_SETFL, 0);
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
    if (send(fd, question, strlen(question), MSG_NOSIGNAL) == (ssize_t)strlen(question))
        reply = read_bulk(fd);
    close(fd);
    return reply;
}

long node_client_count(const struct node *node)
{
    char *clients = ask(node, "CLIENT LIST TYPE normal\r\n");
    long lines = -1; /* this connection is not counted */
    for (const char *at = clients; at != NULL && (at = strchr(at, '\n')) != NULL; at++)
        lines++;
    free(clients);
    return lines;
}

static long info_number(const struct node *node, const char *question, const char *field)
{
    char *info = ask(node, question);
    const char *at = info != NULL ? strstr(info, field) : NULL;
    long count = at != NULL ? strtol(at + strlen(field), NULL, 10) : -1;
    free(info);
    return count;
}

long node_used_memory(const struct node *node)
{
    return info_number(node, "INFO memory\r\n", "used_memory:");
}
