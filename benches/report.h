/* The report: one table per scenario, ratios with their goals, and the same numbers as JSON. */
#ifndef BENCH_REPORT_H
#define BENCH_REPORT_H

#include "contestants.h"

enum goal { GOAL_NONE, GOAL_AT_MOST, GOAL_AT_LEAST, GOAL_EXACTLY };
enum metric { METRIC_LATENCY, METRIC_P99, METRIC_CPU, METRIC_THROUGHPUT };

/* One number of a row. `limit` is used only if there is a goal. `low` and `high`: the quartiles over the parts of the
 * measurement, if there are any. */
struct cell {
    const char *what, *unit;
    double value, low, high;
    enum goal goal;
    double limit;
};

struct report;

struct report *report_open(unsigned rounds, double seconds, size_t nodes);
void report_scenario(struct report *report, const char *name, const char *title);
void report_contestant(struct report *report, const struct contestant *contestant);
/* The ratio of `of` to `to` in each round. The report shows the median and the quartiles. */
void report_ratio(struct report *report, const struct contestant *of, const struct contestant *to, enum metric metric,
                  enum goal goal, double limit);
/* A number that is not a ratio. */
void report_value(struct report *report, const char *what, double value, const char *unit, enum goal goal, double limit);
/* Prints related numbers as one row of the scenario's table. All rows of a scenario have the same columns. */
void report_row(struct report *report, const char *name, const struct cell *cells, size_t count);
void report_note(struct report *report, const char *note);
/* Lists the goals that were not met, and writes the JSON to `path` unless it is NULL. Returns 0, or -1 after a message on
 * stderr. */
int report_close(struct report *report, const char *path);

#endif
