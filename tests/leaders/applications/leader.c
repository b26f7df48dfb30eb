#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#include <redlock.h>

static redlock_canceller_t *shutdown_request;
static pthread_t scheduler;
static sem_t end_of_term;

static void *schedule(void *unused)
{
    struct timespec next;

    do {
        dprintf(STDOUT_FILENO, "begins %d\n", getpid());
        while (access("busy", F_OK) == 0)
            usleep(50000);
        dprintf(STDOUT_FILENO, "ends %d\n", getpid());
        if (access("outage", F_OK) == 0)
            fputs("no database\n", stderr);
        clock_gettime(CLOCK_REALTIME, &next);
        next.tv_sec++;
    } while (sem_timedwait(&end_of_term, &next) != 0);
    return unused;
}

static void start_scheduler(void)
{
    if (pthread_create(&scheduler, NULL, schedule, NULL) != 0)
        abort();
}

static void stop_scheduler(void)
{
    sem_post(&end_of_term);
    pthread_join(scheduler, NULL);
}

/* The recipe goes here. */

static void *lead_in_background(void *rl)
{
    lead(rl, shutdown_request);
    return NULL;
}

static void on_signal(int number)
{
    (void)number;
    redlock_canceller_cancel(shutdown_request);
}

int main(void)
{
    redlock_t *rl = NULL;
    pthread_t leader;

    shutdown_request = redlock_canceller_new();
    sem_init(&end_of_term, 0, 0);
    signal(SIGTERM, on_signal);
    if (redlock_new_from_environment(NULL, &rl, NULL) != REDLOCK_OK || pthread_create(&leader, NULL, lead_in_background, rl) != 0)
        abort();
    pthread_join(leader, NULL);
    return redlock_close(rl, 1, 15000, NULL) != REDLOCK_OK;
}
