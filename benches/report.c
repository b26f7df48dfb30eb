#define _GNU_SOURCE
#include "report.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

/* UNDECIDED: the quartiles lie on both sides of the goal. */
enum verdict { MET, MISSED, UNDECIDED };

struct report {
    unsigned rounds, verdicts[3];
    const char *scenario, *headed; /* headed: the scenario whose table has its header */
    FILE *contestants, *values;    /* the content of two JSON arrays */
    FILE *missed, *undecided;      /* one line for each such goal */
    char *contestants_text, *values_text, *missed_text, *undecided_text;
    size_t contestants_size, values_size, missed_size, undecided_size;
    double seconds;
    size_t nodes;
};

struct report *report_open(unsigned rounds, double seconds, size_t nodes)
{
    struct report *report = calloc(1, sizeof *report);
    if (report == NULL)
        exit(2);
    report->rounds = rounds;
    report->seconds = seconds;
    report->nodes = nodes;
    report->contestants = open_memstream(&report->contestants_text, &report->contestants_size);
    report->values = open_memstream(&report->values_text, &report->values_size);
    report->missed = open_memstream(&report->missed_text, &report->missed_size);
    report->undecided = open_memstream(&report->undecided_text, &report->undecided_size);
    printf("Redlock over %zu nodes: %u interleaved rounds of %g s per contestant; medians over rounds.\n", nodes, rounds,
           seconds);
    return report;
}

void report_scenario(struct report *report, const char *name, const char *title)
{
    report->scenario = name;
    printf("\n%s: %s\n", name, title);
    fflush(stdout);
}

static double pick(const struct round *round, enum metric metric)
{
    switch (metric) {
    case METRIC_LATENCY:
        return round->p50_us;
    case METRIC_P99:
        return round->p99_us;
    case METRIC_CPU:
        return round->cpu_us_per_pair;
    case METRIC_THROUGHPUT:
        return round->pairs_per_s;
    }
    return 0;
}

static const char *metric_name(enum metric metric)
{
    static const char *const name[] = {"latency p50", "latency p99", "client CPU per pair", "pairs/s"};
    return name[metric];
}

static double median_of(const struct report *report, const struct contestant *contestant, enum metric metric)
{
    double value[ROUNDS_MAX];
    for (unsigned i = 0; i < report->rounds; i++)
        value[i] = pick(&contestant->round[i], metric);
    return median(value, report->rounds);
}

void report_contestant(struct report *report, const struct contestant *contestant)
{
    double lock[ROUNDS_MAX];
    for (unsigned i = 0; i < report->rounds; i++)
        lock[i] = contestant->round[i].lock_p50_us;
    double rate = median_of(report, contestant, METRIC_THROUGHPUT), p50 = median_of(report, contestant, METRIC_LATENCY);
    double p99 = median_of(report, contestant, METRIC_P99), cpu = median_of(report, contestant, METRIC_CPU);
    double lock_p50 = median(lock, report->rounds);

    printf("  %-28s %9.0f pairs/s   p50 %9.1f us   p99 %9.1f us   (lock p50 %9.1f)   CPU %6.1f us/pair   %ld connections\n",
           contestant->name, rate, p50, p99, lock_p50, cpu, contestant->connections);
    fflush(stdout);
    fprintf(report->contestants,
            "%s\n    {\"scenario\": \"%s\", \"contestant\": \"%s\", \"tasks\": %u, \"pairs_per_s\": %.1f, \"p50_us\": %.2f, "
            "\"p99_us\": %.2f, \"lock_p50_us\": %.2f, \"cpu_us_per_pair\": %.2f, \"connections\": %ld}",
            ftell(report->contestants) > 0 ? "," : "", report->scenario, contestant->name, contestant->tasks, rate, p50, p99,
            lock_p50, cpu, contestant->connections);
}

enum { NAME_COLUMN = 36, CELL_COLUMN = 15, GOAL_COLUMN = 92 };

/* At least three digits, without exponents. */
static const char *number(char text[static 24], double value)
{
    snprintf(text, 24, "%.*f", fabs(value) >= 100 || value == floor(value) ? 0 : fabs(value) >= 10 ? 1 : 2, value);
    return text;
}

static enum verdict verdict_on(const struct cell *cell)
{
    if (cell->goal == GOAL_EXACTLY)
        return fabs(cell->value - cell->limit) < 1e-9 ? MET : MISSED;
    if (cell->low < cell->limit && cell->limit < cell->high)
        return UNDECIDED;
    return (cell->goal == GOAL_AT_MOST ? cell->value <= cell->limit : cell->value >= cell->limit) ? MET : MISSED;
}

/* Stores a number for the JSON and its goal for the summary. Returns a sign for the verdict, or "" without a goal. */
static const char *judge(struct report *report, const char *what, const struct cell *cell)
{
    static const char *const sign[] = {"", "<=", ">=", "="};
    static const char *const sense[] = {"none", "at_most", "at_least", "exactly"};
    static const char *const mark[] = {" ✓", " ✗", " ≈"};
    static const char *const word[] = {"met", "missed", "undecided"};
    const char *unit = cell->unit != NULL ? cell->unit : "";
    double value = cell->value, limit = cell->limit;

    fprintf(report->values,
            "%s\n    {\"scenario\": \"%s\", \"what\": \"%s\", \"value\": %.4f, \"quartiles\": [%.4f, %.4f], \"goal\": \"%s\"",
            ftell(report->values) > 0 ? "," : "", report->scenario, what, value, cell->low, cell->high, sense[cell->goal]);
    if (cell->goal == GOAL_NONE) {
        fprintf(report->values, "}");
        return "";
    }
    enum verdict verdict = verdict_on(cell);
    fprintf(report->values, ", \"limit\": %g, \"verdict\": \"%s\"}", limit, word[verdict]);
    report->verdicts[verdict]++;
    if (verdict != MET) {
        FILE *list = verdict == MISSED ? report->missed : report->undecided;
        char is[24], wanted[24];
        fprintf(list, "  %s: %s: %s%s, goal %s %s%s", report->scenario, what, number(is, value), unit, sign[cell->goal],
                number(wanted, limit), unit);
        if (limit != 0)
            fprintf(list, ", %.0f %% %s", 100 * fabs(value / limit - 1), value < limit ? "below" : "above");
        fprintf(list, "\n");
    }
    return mark[verdict];
}

/* Prints one number and its goal on a separate line. */
static void report_line(struct report *report, const char *what, const struct cell *cell)
{
    static const char *const sign[] = {"", "<=", ">=", "="};
    const char *mark = judge(report, what, cell);
    int column = printf("  %-58s %10.*f%s", what, cell->goal == GOAL_EXACTLY ? 0 : 2, cell->value, cell->unit);
    if (cell->low != cell->high)
        column += printf("  [%.2f .. %.2f]", cell->low, cell->high);
    if (cell->goal != GOAL_NONE)
        printf("%*sgoal %s %g%s %s", column < GOAL_COLUMN ? GOAL_COLUMN - column : 1, "", sign[cell->goal], cell->limit,
               cell->unit, mark);
    printf("\n");
    fflush(stdout);
}

void report_row(struct report *report, const char *name, const struct cell *cells, size_t count)
{
    if (report->headed != report->scenario) {
        printf("  %-*s", NAME_COLUMN, "");
        for (size_t i = 0; i < count; i++)
            printf("%*s  ", CELL_COLUMN, cells[i].what);
        printf("\n");
        report->headed = report->scenario;
    }
    printf("  %-*s", NAME_COLUMN, name);
    for (size_t i = 0; i < count; i++) {
        char what[160], text[48], digits[24];
        snprintf(what, sizeof what, "%s: %s", name, cells[i].what);
        struct cell cell = cells[i];
        if (cell.high == 0)
            cell.low = cell.high = cell.value;
        const char *mark = judge(report, what, &cell);
        snprintf(text, sizeof text, "%s%s", number(digits, cells[i].value), cells[i].unit != NULL ? cells[i].unit : "");
        printf("%*s%s", CELL_COLUMN, text, *mark != '\0' ? mark : "  ");
    }
    printf("\n");
    fflush(stdout);
}

static void report_values(struct report *report, const char *what, const double *values, size_t count, const char *unit,
                          enum goal goal, double limit)
{
    const struct cell cell = {.what = what,
                              .unit = unit,
                              .value = median(values, count),
                              .low = quantile(values, count, 0.25),
                              .high = quantile(values, count, 0.75),
                              .goal = goal,
                              .limit = limit};
    report_line(report, what, &cell);
}

void report_ratio(struct report *report, const struct contestant *of, const struct contestant *to, enum metric metric,
                  enum goal goal, double limit)
{
    double ratio[ROUNDS_MAX];
    char what[160];
    unsigned n = 0;
    for (unsigned i = 0; i < report->rounds; i++) {
        if (pick(&to->round[i], metric) > 0)
            ratio[n++] = pick(&of->round[i], metric) / pick(&to->round[i], metric);
    }
    snprintf(what, sizeof what, "%s, %s / %s", metric_name(metric), of->name, to->name);
    report_values(report, what, ratio, n, " x", goal, limit);
}

void report_value(struct report *report, const char *what, double value, const char *unit, enum goal goal, double limit)
{
    const struct cell cell = {
        .what = what, .unit = unit, .value = value, .low = value, .high = value, .goal = goal, .limit = limit};
    report_line(report, what, &cell);
}

void report_note(struct report *report, const char *note)
{
    (void)report;
    printf("  %s\n", note);
    fflush(stdout);
}

int report_close(struct report *report, const char *path)
{
    int result = 0;
    fclose(report->contestants);
    fclose(report->values);
    fclose(report->missed);
    fclose(report->undecided);
    const unsigned *verdicts = report->verdicts, goals = verdicts[MET] + verdicts[MISSED] + verdicts[UNDECIDED];
    if (goals > 0)
        printf("\n%u of %u goals met.\n", verdicts[MET], goals);
    if (verdicts[MISSED] > 0)
        printf("Missed:\n%s", report->missed_text);
    if (verdicts[UNDECIDED] > 0)
        printf("Undecided, because the goal is within the spread of the measurements:\n%s", report->undecided_text);
    if (path != NULL) {
        FILE *file = fopen(path, "w");
        if (file == NULL) {
            perror(path);
            result = -1;
        } else {
            fprintf(file,
                    "{\n  \"nodes\": %zu,\n  \"rounds\": %u,\n  \"seconds\": %g,\n  \"contestants\": [%s\n  ],\n"
                    "  \"ratios_and_values\": [%s\n  ]\n}\n",
                    report->nodes, report->rounds, report->seconds, report->contestants_text, report->values_text);
            result = fclose(file) == 0 ? 0 : -1;
        }
    }
    free(report->contestants_text);
    free(report->values_text);
    free(report->missed_text);
    free(report->undecided_text);
    free(report);
    return result;
}
