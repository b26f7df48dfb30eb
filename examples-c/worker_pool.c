/* Threads that share one handle. Each thread locks its own resources, and all of them lock one common resource.
 *
 *     cc -std=c99 -pthread worker_pool.c -o worker_pool $(pkg-config --cflags --libs redlock)
 *     ./worker_pool redis://127.0.0.1:7001 redis://127.0.0.1:7002 redis://127.0.0.1:7003 */
#define _POSIX_C_SOURCE 200809L
#include "example.h"

#include <pthread.h>

#define WORKERS 8
#define JOBS 20

/* Only the holder of the lock on "examples/totals" writes this variable. */
static int report;

typedef struct {
    redlock_t *rl;
    int number;
    int failures;
} worker_t;

/* Does the work while it holds the lock on the resource. Counts a failure if it cannot acquire the lock, or loses it. */
static void locked(worker_t *worker, const char *resource, void (*work)(void))
{
    redlock_lease_t *lease = NULL;
    redlock_error_t *error = NULL;

    if (redlock_lock(worker->rl, resource, 5000, 30000, &lease, &error) != REDLOCK_OK) {
        example_complain(resource, error);
        worker->failures++;
        return;
    }
    work();
    if (!example_unlock(lease))
        worker->failures++;
    redlock_lease_free(lease);
}

static void do_job(void)
{
}

static void add_to_report(void)
{
    report++;
}

static void *run(void *argument)
{
    worker_t *worker = argument;

    for (int job = 0; job < JOBS; job++) {
        char resource[64];

        snprintf(resource, sizeof resource, "examples/jobs/%d/%d", worker->number, job);
        locked(worker, resource, do_job);
        locked(worker, "examples/totals", add_to_report);
    }
    return NULL;
}

int main(int argc, char **argv)
{
    redlock_t *rl = example_connect(example_nodes(argc > 0 ? argv + 1 : argv));
    pthread_t threads[WORKERS];
    worker_t workers[WORKERS];
    int started = 0;
    int failures = 0;

    for (; started < WORKERS; started++) {
        worker_t worker = { rl, started, 0 };

        workers[started] = worker;
        if (pthread_create(&threads[started], NULL, run, &workers[started]) != 0) {
            fprintf(stderr, "cannot start a thread\n");
            break;
        }
    }
    for (int number = 0; number < started; number++) {
        pthread_join(threads[number], NULL);
        failures += workers[number].failures;
    }
    printf("%d jobs by %d workers, %d in the report, %d failures\n", started * JOBS, started, report, failures);
    example_close(rl);
    return failures > 0 || started < WORKERS || report != WORKERS * JOBS;
}
