/* Runs a job again and again, in one process at a time. Start it twice, and end the leader with SIGTERM or Ctrl-C: it
 * finishes its job under the lock, and the other process takes over at once.
 *
 *     cc -std=c99 -pthread leader.c -o leader $(pkg-config --cflags --libs redlock)
 *     REDIS_URL=redis://127.0.0.1:7001 ./leader     (or pass the URLs as arguments) */
#define _POSIX_C_SOURCE 200809L
#include "example.h"

#include <pthread.h>
#include <signal.h>
#include <unistd.h>

static redlock_canceller_t *stop;

static void run_job(void)
{
    puts("job started");
    sleep(1);
    puts("job done");
}

static void *lead(void *rl)
{
    redlock_request_t *request = redlock_request_for(rl, "examples/leader");
    redlock_status_t status = REDLOCK_OK;

    while (status != REDLOCK_E_CLOSED && !redlock_canceller_is_cancelled(stop)) {
        redlock_lease_t *lease = NULL;
        redlock_error_t *error = NULL;

        status = redlock_lead(rl, request, stop, &lease, &error);
        if (status == REDLOCK_OK) {
            do
                run_job();
            while ((status = redlock_wait_term(lease, 1000 /* timeout_ms */, &error)) == REDLOCK_OK);
            redlock_unlock(lease, NULL);
        }
        if (status != REDLOCK_E_CANCELLED && status != REDLOCK_E_CLOSED) {
            fprintf(stderr, "not leading: %s\n", redlock_error_message(error));
            sleep(1); /* a refused login, for example, may be temporary */
        }
        redlock_lease_free(lease);
        redlock_error_free(error);
    }
    redlock_request_free(request);
    return NULL;
}

int main(int argc, char **argv)
{
    redlock_t *rl = example_connect(example_nodes(argc > 0 ? argv + 1 : argv));
    pthread_t leader;
    sigset_t signals;
    int received, failed;

    setvbuf(stdout, NULL, _IOLBF, 0);
    /* The leader's thread inherits this mask, so no signal interrupts a system call of its job. */
    sigemptyset(&signals);
    sigaddset(&signals, SIGINT);
    sigaddset(&signals, SIGTERM);
    pthread_sigmask(SIG_BLOCK, &signals, NULL);

    stop = redlock_canceller_new();
    failed = pthread_create(&leader, NULL, lead, rl);
    if (failed) {
        fprintf(stderr, "no thread: %s\n", strerror(failed));
    } else {
        sigwait(&signals, &received); /* a server would serve its requests until now */
        redlock_canceller_cancel(stop);
        pthread_join(leader, NULL);
    }
    redlock_canceller_free(stop);
    example_close(rl);
    return failed != 0;
}
