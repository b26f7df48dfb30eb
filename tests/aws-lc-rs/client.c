/* Uses TLS in the situations in which a cryptography provider can differ: client lock|small-stack|fork|random URL */
#include <arpa/inet.h>
#include <limits.h>
#include <pthread.h>
#include <redlock.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

/* What redlock.h says that a thread needs. */
enum { STACK_BYTES = 64 * 1024 };
/* The random number of a ClientHello follows two headers and a version (RFC 8446, 4.1.2). */
enum { RANDOM_AT = 11, RANDOM_BYTES = 32 };

static void require(int holds, const char *failure)
{
    if (!holds) {
        fprintf(stderr, "%s\n", failure);
        exit(1);
    }
}

static redlock_t *client_of(const char *url)
{
    redlock_t *rl = NULL;
    redlock_error_t *error = NULL;
    redlock_status_t status = redlock_new(&url, 1, NULL, &rl, &error);

    require(status == REDLOCK_OK, redlock_error_message(error));
    return rl;
}

static void lock_and_unlock(redlock_t *rl)
{
    redlock_lease_t *lease = NULL;
    redlock_error_t *error = NULL;
    redlock_status_t status = redlock_lock(rl, "post-quantum", 60000, 30000, &lease, &error);

    if (status == REDLOCK_OK)
        status = redlock_unlock(lease, &error);
    require(status == REDLOCK_OK, redlock_error_message(error));
    redlock_lease_free(lease);
}

static void *lock_with_new_client(void *url)
{
    redlock_t *rl = client_of(url);

    lock_and_unlock(rl);
    redlock_free(rl);
    return NULL;
}

/* The first handshake of a process also seeds the provider's random generator. */
static void lock_on_small_stack(char *url)
{
    pthread_attr_t attributes;
    pthread_t thread;

    pthread_attr_init(&attributes);
    require(pthread_attr_setstacksize(&attributes, STACK_BYTES < PTHREAD_STACK_MIN ? PTHREAD_STACK_MIN : STACK_BYTES) == 0,
            "cannot set the size of the stack");
    /* A large frame could skip a single guard page. */
    pthread_attr_setguardsize(&attributes, 16 * STACK_BYTES);
    require(pthread_create(&thread, &attributes, lock_with_new_client, url) == 0, "cannot start a thread");
    pthread_join(thread, NULL);
}

static void lock_around_fork(char *url)
{
    redlock_t *rl = client_of(url);
    int status = 1;

    lock_and_unlock(rl);
    pid_t child = fork();
    if (child == 0) {
        lock_with_new_client(url);
        _exit(0);
    }
    require(child > 0 && waitpid(child, &status, 0) == child && status == 0, "the child has failed");
    lock_and_unlock(rl);
    lock_with_new_client(url);
    redlock_free(rl);
}

/* Forks a child that begins a handshake with this process, and reads the start of its ClientHello. */
static void hello_of_child(const char *url, unsigned char hello[RANDOM_AT + RANDOM_BYTES])
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t length = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    char own_url[4096];

    require(bind(listener, (struct sockaddr *)&address, length) == 0 && listen(listener, 8) == 0 &&
                getsockname(listener, (struct sockaddr *)&address, &length) == 0,
            "cannot listen");
    snprintf(own_url, sizeof own_url, "rediss://127.0.0.1:%d%s", ntohs(address.sin_port), strchr(url, '?'));
    pid_t child = fork();
    require(child >= 0, "cannot fork");
    if (child == 0) {
        lock_with_new_client(own_url);
        _exit(1);
    }
    int connection = accept(listener, NULL, NULL);
    ssize_t received = recv(connection, hello, RANDOM_AT + RANDOM_BYTES, MSG_WAITALL);
    kill(child, SIGKILL);
    waitpid(child, NULL, 0);
    require(received == RANDOM_AT + RANDOM_BYTES, "the child has sent no ClientHello");
    close(connection);
    close(listener);
}

/* Both children inherit the same state of the generator, which the parent's handshake has seeded. */
static void compare_children(char *url)
{
    unsigned char first[RANDOM_AT + RANDOM_BYTES], second[RANDOM_AT + RANDOM_BYTES];

    lock_with_new_client(url);
    hello_of_child(url, first);
    hello_of_child(url, second);
    require(memcmp(first + RANDOM_AT, second + RANDOM_AT, RANDOM_BYTES) != 0, "two children have the same random number");
}

int main(int argc, char **argv)
{
    require(argc == 3, "usage: client lock|small-stack|fork|random URL");
    alarm(120);
    if (strcmp(argv[1], "small-stack") == 0)
        lock_on_small_stack(argv[2]);
    else if (strcmp(argv[1], "fork") == 0)
        lock_around_fork(argv[2]);
    else if (strcmp(argv[1], "random") == 0)
        compare_children(argv[2]);
    else
        lock_with_new_client(argv[2]);
    return 0;
}
