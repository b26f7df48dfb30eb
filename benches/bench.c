/* Measures the library with a failed node, and how its time and memory grow.
 *
 * REDLOCK_NODES and REDLOCK_TEST_PIDS name the servers: five, and a sixth that is stopped and killed. `benches/run`
 * starts them. A missed goal does not make the run fail, but a failed lock operation does. */
#define _GNU_SOURCE
#include <getopt.h>
#include <libgen.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "bursts.h"
#include "contestants.h"
#include "growth.h"
#include "report.h"

enum { QUORUM_NODES = 5 };

struct bench {
    struct node_set nodes;     /* the five nodes of all contestants */
    struct node_set with_spare; /* the spare replaces the fifth */
    struct node_set most;       /* all except the spare */
    pid_t spare;               /* 0: there is none */
    unsigned rounds;
    double seconds;
    const char *tools; /* the folder of rss_quickstart */
    const char *library_file, *plain_library_file;
    struct report *report;
};

/* ---- rounds ---------------------------------------------------------------------------------------------------- */

static long connections(const struct bench *bench)
{
    long sum = 0;
    for (size_t i = 0; i < bench->nodes.count; i++)
        sum += node_client_count(&bench->nodes.node[i]);
    if (bench->spare != 0)
        sum += node_client_count(&bench->with_spare.node[bench->with_spare.count - 1]);
    return sum;
}

/* Connects and warms up the contestants one after the other, so that the servers can attribute each connection. */
static int contest_open(struct bench *bench, struct contestant *contestant, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct contestant *c = &contestant[i];
        long before = connections(bench);
        if (c->open(c, c->nodes != NULL ? c->nodes : &bench->nodes) != 0 || c->run(c, 0.1, &c->round[0]) != 0)
            return -1;
        c->connections = connections(bench) - before;
    }
    return 0;
}

/* Runs the contestants in the order A B C A B C …, with any of them first. */
static int contest_run(struct bench *bench, struct contestant *contestant, size_t count)
{
    size_t start = (size_t)random() % count;
    for (unsigned round = 0; round < bench->rounds; round++) {
        for (size_t i = 0; i < count; i++) {
            struct contestant *c = &contestant[(start + i) % count];
            if (c->run(c, bench->seconds, &c->round[round]) != 0)
                return -1;
        }
    }
    for (size_t i = 0; i < count; i++)
        report_contestant(bench->report, &contestant[i]);
    return 0;
}

/* ---- scenarios ------------------------------------------------------------------------------------------------- */

/* The floor always uses the five healthy nodes. The others use the spare as the fifth node, and the fault affects
 * it. */
static int with_fault(struct bench *bench, int fault, int mend)
{
    struct contestant c[] = {contestant_floor("floor, healthy", 'f', 1), contestant_library("library", 'L', 1),
                             contestant_floor("floor, same fault", 'g', 1)};
    if (bench->spare == 0) {
        report_note(bench->report, "left out: needs a sixth node in REDLOCK_NODES and its pid in REDLOCK_TEST_PIDS");
        return 0;
    }
    c[1].nodes = c[2].nodes = &bench->with_spare;
    int result = contest_open(bench, c, 3);
    if (result == 0) {
        kill(bench->spare, fault);
        result = contest_run(bench, c, 3);
    }
    if (mend != 0)
        kill(bench->spare, mend);
    else
        bench->spare = 0;
    for (size_t i = 0; i < 3; i++)
        c[i].close(&c[i]);
    if (result != 0)
        return -1;
    report_ratio(bench->report, &c[1], &c[0], METRIC_LATENCY, GOAL_AT_MOST, 1.15);
    report_ratio(bench->report, &c[1], &c[0], METRIC_P99, GOAL_NONE, 0);
    report_ratio(bench->report, &c[1], &c[2], METRIC_LATENCY, GOAL_NONE, 0);
    report_ratio(bench->report, &c[2], &c[0], METRIC_LATENCY, GOAL_NONE, 0);
    return 0;
}

static int scenario_stopped(struct bench *bench)
{
    return with_fault(bench, SIGSTOP, SIGCONT);
}

static int scenario_killed(struct bench *bench)
{
    return with_fault(bench, SIGKILL, 0);
}

/* Starts one of our programs. An open `input` keeps it alive if it reads standard input. `output` is what it prints. */
static pid_t start_tool(char *const argv[], FILE **output, int *input)
{
    int in[2], out[2];
    if (pipe(in) != 0 || pipe(out) != 0)
        return -1;
    pid_t pid = fork();
    if (pid == 0) {
        dup2(in[0], STDIN_FILENO);
        dup2(out[1], STDOUT_FILENO);
        close(in[0]), close(in[1]), close(out[0]), close(out[1]);
        execv(argv[0], argv);
        perror(argv[0]);
        _exit(127);
    }
    close(in[0]);
    close(out[1]);
    *input = in[1];
    *output = fdopen(out[0], "r");
    return pid;
}

static int end_tool(pid_t pid, FILE *output, int input)
{
    int status = 0;
    close(input);
    fclose(output);
    return waitpid(pid, &status, 0) == pid && status == 0 ? 0 : -1;
}

static void report_size(struct bench *bench, const char *what, const char *file, double limit_kb)
{
    struct stat info;
    if (file != NULL && stat(file, &info) == 0)
        report_value(bench->report, what, (double)info.st_size / 1000.0, " kB", GOAL_AT_MOST, limit_kb);
}

static int scenario_bursts(struct bench *bench)
{
    return bursts_measure(&bench->nodes, bench->rounds, bench->report);
}

static int scenario_growth(struct bench *bench)
{
    return growth_measure(&bench->nodes, &bench->most, bench->seconds, bench->report);
}

static int scenario_leases(struct bench *bench)
{
    return growth_measure_memory(&bench->nodes, bench->report);
}

static int scenario_memory(struct bench *bench)
{
    char program[PATH_MAX], *argv[NODES_MAX + 2] = {program};
    long rss = 0, anonymous = 0;
    FILE *answer;
    int keep;

    snprintf(program, sizeof program, "%s/rss_quickstart", bench->tools);
    for (size_t i = 0; i < bench->nodes.count; i++)
        argv[1 + i] = bench->nodes.node[i].url;
    pid_t pid = start_tool(argv, &answer, &keep);
    if (pid < 0)
        return -1;
    int read = fscanf(answer, "%ld %ld", &rss, &anonymous);
    if (end_tool(pid, answer, keep) != 0 || read != 2)
        return -1;
    /* These goals are about 5 % above the measured values, so that they show the next growth. Most of the resident memory is
     * code, which all processes share. */
    report_value(bench->report, "VmRSS of the C quickstart", (double)rss * 1.024e-3, " MB", GOAL_AT_MOST, 4.6);
    report_value(bench->report, "of it anonymous", (double)anonymous * 1.024e-3, " MB", GOAL_NONE, 0);
    report_size(bench, "libredlock.so stripped, with TLS", bench->library_file, 3450);
    report_size(bench, "libredlock.so stripped, without TLS", bench->plain_library_file, 2250);
    return 0;
}

static const struct scenario {
    const char *name, *title;
    int (*run)(struct bench *bench);
} SCENARIOS[] = {
    {"stopped", "one of five nodes does not answer (SIGSTOP)", scenario_stopped},
    {"killed", "one of five nodes is dead", scenario_killed},
    {"leases", "the memory of held leases with auto-extension, on one node", scenario_leases},
    {"growth", "by the number of nodes, of waiters and of leases held", scenario_growth},
    {"bursts", "client CPU time per call, if all calls begin at once", scenario_bursts},
    {"memory", "memory and size", scenario_memory},
};
enum { SCENARIO_COUNT = sizeof SCENARIOS / sizeof SCENARIOS[0] };

/* ---- the command line ------------------------------------------------------------------------------------------ */

static int usage(void)
{
    fprintf(stderr, "usage: bench [--rounds N] [--seconds S] [--scenario NAME]... [--json FILE]\n"
                    "             [--library FILE] [--plain-library FILE]\n"
                    "  --seconds        length of one contestant's round (default 0.5)\n"
                    "  --library        stripped libredlock.so; --plain-library: the same without TLS. The report contains their sizes\n"
                    "scenarios:");
    for (size_t i = 0; i < SCENARIO_COUNT; i++)
        fprintf(stderr, " %s", SCENARIOS[i].name);
    fprintf(stderr, "\n");
    return 2;
}

static int take_nodes(struct bench *bench)
{
    struct node_set all;
    const char *urls = getenv("REDLOCK_NODES");
    if (urls == NULL || nodes_parse(&all, urls, getenv("REDLOCK_TEST_PIDS")) != 0 || all.count < 3) {
        fprintf(stderr, "bench: REDLOCK_NODES must name at least three servers; benches/run starts some\n");
        return -1;
    }
    bench->nodes = bench->most = all;
    if (all.count > QUORUM_NODES) {
        bench->nodes.count = QUORUM_NODES;
        bench->with_spare = bench->nodes;
        bench->with_spare.node[QUORUM_NODES - 1] = all.node[QUORUM_NODES];
        bench->spare = all.node[QUORUM_NODES].pid;
        bench->most.count = all.count - 1;
        for (size_t i = QUORUM_NODES; i < bench->most.count; i++)
            bench->most.node[i] = all.node[i + 1];
    }
    return 0;
}

int main(int argc, char **argv)
{
    static const struct option options[] = {
        {"rounds", required_argument, NULL, 'r'},  {"seconds", required_argument, NULL, 's'},
        {"scenario", required_argument, NULL, 'c'},
        {"json", required_argument, NULL, 'j'},    {"library", required_argument, NULL, 'l'},
        {"plain-library", required_argument, NULL, 'p'},
        {0}};
    struct bench bench = {.rounds = 9, .seconds = 0.5};
    const char *json = NULL;
    char wanted[SCENARIO_COUNT] = {0}, all = 1, self[PATH_MAX];
    int letter;

    while ((letter = getopt_long(argc, argv, "", options, NULL)) != -1) {
        size_t at = 0;
        switch (letter) {
        case 'r': bench.rounds = (unsigned)strtoul(optarg, NULL, 10); break;
        case 's': bench.seconds = strtod(optarg, NULL); break;
        case 'j': json = optarg; break;
        case 'l': bench.library_file = optarg; break;
        case 'p': bench.plain_library_file = optarg; break;
        case 'c':
            while (at < SCENARIO_COUNT && strcmp(SCENARIOS[at].name, optarg) != 0)
                at++;
            if (at == SCENARIO_COUNT)
                return usage();
            wanted[at] = 1, all = 0;
            break;
        default: return usage();
        }
    }
    if (optind != argc || bench.rounds < 1 || bench.rounds > ROUNDS_MAX || !(bench.seconds > 0 && bench.seconds <= 60))
        return usage();
    ssize_t length = readlink("/proc/self/exe", self, sizeof self - 1);
    self[length < 0 ? 0 : length] = '\0';
    bench.tools = dirname(self);
    signal(SIGPIPE, SIG_IGN);
    srandom((unsigned)now_ns());
    if (take_nodes(&bench) != 0)
        return 2;

    int result = 0;
    bench.report = report_open(bench.rounds, bench.seconds, bench.nodes.count);
    for (size_t i = 0; i < SCENARIO_COUNT && result == 0; i++) {
        if (!all && !wanted[i])
            continue;
        report_scenario(bench.report, SCENARIOS[i].name, SCENARIOS[i].title);
        if ((result = SCENARIOS[i].run(&bench)) != 0)
            fprintf(stderr, "bench: scenario %s failed\n", SCENARIOS[i].name);
    }
    return report_close(bench.report, json) != 0 || result != 0;
}
