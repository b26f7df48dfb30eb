/* A lock written by hand on hiredis. Each thread has its own connections, and asks all servers at once. */
#include <err.h>
#include <hiredis.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "../nodes.h"
#include "contestant.h"

/* The average pause before a retry. The default is that of redis-py. */
static int retry_delay_us = 100000;

static const char RELEASE[] = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0";

static struct node_set nodes;
static struct client {
    redisContext *connections[NODES_MAX];
    char digest[41], token[33];
    unsigned seed;
} clients[CALLERS_MAX];

static redisReply *checked(const redisContext *connection, redisReply *reply)
{
    if (reply == NULL || reply->type == REDIS_REPLY_ERROR)
        errx(1, "%s", reply == NULL ? connection->errstr : reply->str);
    return reply;
}

static void connect_all(struct client *client)
{
    if (getentropy(&client->seed, sizeof client->seed) != 0)
        err(1, "getentropy");
    for (size_t i = 0; i < nodes.count; i++) {
        redisContext *connection = redisConnect(nodes.node[i].host, nodes.node[i].port);
        if (connection == NULL || connection->err != 0)
            errx(1, "cannot connect to %s", nodes.node[i].url);
        redisReply *reply = checked(connection, redisCommand(connection, "SCRIPT LOAD %s", RELEASE));
        snprintf(client->digest, sizeof client->digest, "%s", reply->str);
        freeReplyObject(reply);
        client->connections[i] = connection;
    }
}

/* Sends a command to all servers. Returns how many have answered OK or 1. */
static size_t ask_all(struct client *client, const char *format, ...)
{
    size_t votes = 0;
    for (size_t i = 0; i < nodes.count; i++) {
        va_list arguments;
        va_start(arguments, format);
        redisvAppendCommand(client->connections[i], format, arguments);
        va_end(arguments);
        /* redisGetReply() finishes a partial write, and reports an error. */
        redisBufferWrite(client->connections[i], NULL);
    }
    for (size_t i = 0; i < nodes.count; i++) {
        void *received = NULL;
        redisGetReply(client->connections[i], &received);
        redisReply *reply = checked(client->connections[i], received);
        votes += reply->type == REDIS_REPLY_STATUS || reply->integer == 1;
        freeReplyObject(reply);
    }
    return votes;
}

static size_t release(struct client *client, const char *name)
{
    return ask_all(client, "EVALSHA %s 1 %s %s", client->digest, name, client->token);
}

void contestant_open(void)
{
    const char *urls = getenv("REDLOCK_NODES"), *retry_ms = getenv("BENCH_RETRY_MS");
    if (retry_ms != NULL && atoi(retry_ms) > 0)
        retry_delay_us = 1000 * atoi(retry_ms);
    if (urls == NULL || nodes_parse(&nodes, urls, NULL) != 0)
        errx(1, "REDLOCK_NODES must name the servers");
    printf("by hand on hiredis %d.%d.%d\n", HIREDIS_MAJOR, HIREDIS_MINOR, HIREDIS_PATCH);
}

void contestant_lock(unsigned caller, const char *name)
{
    struct client *client = &clients[caller];
    if (client->connections[0] == NULL)
        connect_all(client);
    snprintf(client->token, sizeof client->token, "%032x", (unsigned)rand_r(&client->seed));
    for (size_t votes; (votes = ask_all(client, "SET %s %s NX PX %d", name, client->token, TTL_MS)) <= nodes.count / 2;) {
        if (votes > 0)
            release(client, name);
        usleep(retry_delay_us / 2 + rand_r(&client->seed) % retry_delay_us);
    }
}

void contestant_unlock(unsigned caller, const char *name)
{
    if (release(&clients[caller], name) <= nodes.count / 2)
        errx(1, "%s: not released", name);
}
