#include <redlock.h>

void run_jobs(void)
{
    (void)!redlock_version();
}
